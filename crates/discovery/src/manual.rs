//! Providers, operations and design.

/// [etcd]: crate::manual::providers#etcd
///
#[doc = include_str!("../docs/design.md")]
pub mod design {}

/// [metrics and alerts]: #repository
/// [access level]: #repository
/// [raft's deployment page]: #repository
/// [raft's operations page]: #repository
/// [runbook]: #repository
/// [finding a server]: #repository
///
#[doc = include_str!("../docs/operations.md")]
///
/// <style>a[href='#repository'] { color: inherit !important; pointer-events: none }</style>
#[cfg(feature = "registry")]
pub mod operations {}

#[doc = include_str!("../docs/providers.md")]
pub mod providers {}
