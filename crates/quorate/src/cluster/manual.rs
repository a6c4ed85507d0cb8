//! Further pages on running a cluster. The [main page](crate::cluster) has the services and the settings.

/// [writing a transport]: #repository
/// [running a cluster]: crate::cluster
/// [distributed rate limits]: #repository
/// [changing your types]: #repository
/// [deletes a service]: #repository
/// [schedule backups]: #repository
///
// The page's examples use a store and the test cluster.
#[cfg_attr(
    any(not(doctest), all(feature = "cluster-testing", feature = "kv-redb")),
    doc = include_str!("../../docs/embedding.md")
)]
///
/// <style>a[href='#repository'] { color: inherit !important; pointer-events: none }</style>
pub mod embedding {}

/// [runbook]: #repository
///
#[doc = include_str!("../../docs/status.md")]
///
/// <style>a[href='#repository'] { color: inherit !important; pointer-events: none }</style>
pub mod status {}
