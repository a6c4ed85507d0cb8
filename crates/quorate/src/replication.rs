#![doc = include_str!("../docs/replication.md")]

#[cfg(feature = "replication")]
#[cfg_attr(docsrs, doc(cfg(feature = "replication")))]
pub use quorate_multi_leader as multi_leader;
pub use quorate_quorum as quorum;
#[cfg(feature = "replication")]
#[cfg_attr(docsrs, doc(cfg(feature = "replication")))]
pub use quorate_single_leader as single_leader;
pub use quorate_storage as storage;
#[doc(no_inline)]
pub use quorum::{
    Level, Store,
    keyspace::{Consensus, Register},
    session::Session,
};
