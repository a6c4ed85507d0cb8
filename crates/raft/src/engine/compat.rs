//! Brings older stored data into the current format.
//!
//! | Data | Converted by |
//! |---|---|
//! | a group in format 1 | [`format_1`], while the group is stopped |
//! | serde values in bincode | [`bincode`], on each node after its start |
//!
//! A converted log keeps its old entries until a snapshot covers them. The applier replays each entry under
//! the rules of the configuration before it, because replicas would otherwise diverge.

pub(super) mod bincode;
pub(crate) mod format_1;
