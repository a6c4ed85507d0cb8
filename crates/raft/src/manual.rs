//! Guides to reads, sessions, locks, large state and operations, and the design.

/// [`docs/guide/changing-types.md`]: #repository
/// [replace a disk]: crate::manual::operations#replace-a-disk
///
#[doc = include_str!("../docs/changing-the-state-machine.md")]
///
/// <style>a[href='#repository'] { color: inherit !important; pointer-events: none }</style>
pub mod changing_the_state_machine {}

/// [clients]: crate::manual::clients
///
#[doc = include_str!("../docs/change-feed.md")]
pub mod change_feed {}

/// [`docs/guide/changing-types.md`]: #repository
/// [change feed]: crate::manual::change_feed
/// [locks]: crate::manual::locks
/// [reads]: crate::manual::reads
/// [access level]: #repository
/// [design page]: crate::manual::design#final-errors
///
#[doc = include_str!("../docs/clients.md")]
///
/// <style>a[href='#repository'] { color: inherit !important; pointer-events: none }</style>
pub mod clients {}

/// [operations]: crate::manual::operations
/// [recover]: crate::manual::operations#recover-from-the-loss-of-a-majority
/// [runbook]: #repository
///
#[doc = include_str!("../docs/deployment.md")]
///
/// <style>a[href='#repository'] { color: inherit !important; pointer-events: none }</style>
pub mod deployment {}

/// [dispute]: crate::manual::repair#disputes
/// [glossary]: #repository
/// [final error]: crate::manual::clients#outcomes
///
#[doc = include_str!("../docs/design.md")]
///
/// <style>a[href='#repository'] { color: inherit !important; pointer-events: none }</style>
pub mod design {}

/// [replace a disk]: crate::manual::operations#replace-a-disk
/// [large state]: crate::manual::large_state
/// [runbook]: #repository
/// [check a node's files]: #repository
/// [end a dispute]: #repository
/// [design page]: crate::manual::design#comparisons-and-quarantine
///
#[doc = include_str!("../docs/repair.md")]
///
/// <style>a[href='#repository'] { color: inherit !important; pointer-events: none }</style>
pub mod repair {}

/// [`docs/benchmarks.md`]: #repository
///
#[doc = include_str!("../docs/groups.md")]
///
/// <style>a[href='#repository'] { color: inherit !important; pointer-events: none }</style>
pub mod groups {}

/// [replace a disk]: crate::manual::operations#replace-a-disk
/// [back up and restore]: crate::manual::operations#back-up-and-restore
///
#[doc = include_str!("../docs/large-state.md")]
pub mod large_state {}

/// [operations]: crate::manual::operations
///
#[doc = include_str!("../docs/locks.md")]
pub mod locks {}

/// [deployment]: crate::manual::deployment
/// [large state]: crate::manual::large_state
/// [repair]: crate::manual::repair
/// [runbook]: #repository
/// [metrics and alerts]: #repository
/// [task of the same name]: #repository
/// [choose a copy by hand]: #repository
/// [any replica]: #repository
///
#[doc = include_str!("../docs/operations.md")]
///
/// <style>a[href='#repository'] { color: inherit !important; pointer-events: none }</style>
pub mod operations {}

/// [groups]: crate::manual::groups
///
#[doc = include_str!("../docs/reads.md")]
pub mod reads {}

/// [correct a wrong clock]: crate::manual::operations#correct-a-wrong-clock
///
#[doc = include_str!("../docs/sessions.md")]
pub mod sessions {}

#[doc = include_str!("../docs/testing.md")]
pub mod testing {}
