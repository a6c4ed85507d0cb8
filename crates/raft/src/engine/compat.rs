//! Brings older stored data into the current format.
//!
//! | Data | Converted by |
//! |---|---|
//! | a group in format 1 | [`format_1`], while the group is stopped |
//! | a group in format 2.0 | [`format_2_0`], under its first leader |
//! | serde values in bincode | [`bincode`], on each node after its start |
//!
//! A converted log keeps its old entries until a snapshot covers them. [`replay`] has the rules by which the
//! applier reads those. [`owner`] infers the node of a storage that records none.

pub(super) mod bincode;
pub(crate) mod format_1;
pub(super) mod format_2_0;
pub(crate) mod owner;
pub(super) mod replay;
