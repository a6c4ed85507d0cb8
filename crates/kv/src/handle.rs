//! Monitoring and stopping a [`Member`](crate::Member), a [`Lease`](crate::Lease) or a [`Mirror`], with the
//! traits that all quorate crates share.

#[doc(no_inline)]
pub use quorate_raft::handle::{
    Checkable, Events, Handle, HasOutcome, InvalidConfig, Lagged, Outcome, Replicated, Stop, Unhealthy,
    UnsafeToStop, Watch,
};

pub use crate::client::lease::{LeaseEvent, LeaseStatus};
pub use crate::client::mirror::{Mirror, MirrorEvent, MirrorStatus};
