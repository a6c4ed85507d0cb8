//! The protocol of reads and writes: the coordinator, the replica, hinted handoff and membership.

pub(crate) mod context;
pub(crate) mod coordinator;
pub(crate) mod hinted_handoff;
pub(crate) mod membership;
pub(crate) mod peers;
pub(crate) mod replica;
pub(crate) mod scan;
