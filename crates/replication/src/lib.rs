#![cfg_attr(feature = "driver", doc = include_str!("../README.md"))]
#![cfg_attr(
    not(feature = "driver"),
    doc = "Key-value replication: leaderless, single-leader and multi-leader."
)]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

#[doc(inline)]
pub use quorate_multi_leader as multi_leader;
#[doc(inline)]
pub use quorate_quorum as quorum;
#[doc(inline)]
pub use quorate_single_leader as single_leader;
#[doc(inline)]
pub use quorate_storage as storage;
#[doc(no_inline)]
pub use quorum::Level;
#[cfg(feature = "driver")]
#[doc(no_inline)]
pub use quorum::{
    Store,
    keyspace::{Consensus, Register},
    session::Session,
};
