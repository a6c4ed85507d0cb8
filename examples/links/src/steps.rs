//! The releases of the service. A release reuses the parts of the earlier ones.

pub(crate) mod clocks;
pub(crate) mod cluster;
pub(crate) mod plain;
pub(crate) mod quorum;
pub(crate) mod raft;
pub(crate) mod resilience;
pub(crate) mod ring;
