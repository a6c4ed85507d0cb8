//! Monitoring and stopping a [`Member`](crate::Member), with the traits that all quorate crates share.

#[doc(no_inline)]
pub use quorate_raft::handle::{
    Checkable, Events, Handle, HasOutcome, InvalidConfig, Lagged, Outcome, Stop, Unhealthy, Watch,
};
