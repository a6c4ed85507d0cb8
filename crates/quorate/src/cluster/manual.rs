//! Further pages on running a cluster. The [main page](crate::cluster) has the services and the settings.

// The page's examples use a store and the test cluster.
#[cfg_attr(
    any(not(doctest), all(feature = "cluster-testing", feature = "kv-redb")),
    doc = include_str!("../../docs/embedding.md")
)]
pub mod embedding {}

#[doc = include_str!("../../docs/status.md")]
pub mod status {}
