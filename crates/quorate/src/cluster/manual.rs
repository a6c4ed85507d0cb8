//! Further pages on running a cluster. The [main page](crate::cluster) has the services and the settings.

/// [runbook]: crate::cluster
///
#[doc = include_str!("../../docs/deleting.md")]
pub mod deleting {}

// The page's examples use a store and the test cluster.
#[cfg_attr(
    any(not(doctest), all(feature = "cluster-testing", feature = "kv-redb")),
    doc = include_str!("../../docs/embedding.md")
)]
pub mod embedding {}

#[doc = include_str!("../../docs/network.md")]
pub mod network {}

/// [runbook]: crate::cluster
///
#[doc = include_str!("../../docs/resizing.md")]
pub mod resizing {}

/// [runbook]: crate::cluster
///
#[doc = include_str!("../../docs/secrets.md")]
pub mod secrets {}

/// [runbook]: crate::cluster
///
#[doc = include_str!("../../docs/status.md")]
pub mod status {}
