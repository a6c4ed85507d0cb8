#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

pub mod clients;
mod clock;
#[cfg(feature = "tokio")]
#[cfg_attr(docsrs, doc(cfg(feature = "tokio")))]
pub mod driver;
pub mod explore;
pub mod faults;
pub mod manual;
mod network;
pub mod node;
mod partition;
mod promise;
mod queue;
mod recorder;
mod reduction;
mod scheduler;
pub mod seeds;
mod swarm;
mod trace;
mod violation;
mod wired;
pub mod world;

/// The simulated network: link settings and partitions.
pub mod links {
    pub use crate::network::{Link, Network};
    pub use crate::partition::{Partition, PartitionKind};
}

/// The record of a run: its hash, events and diagram.
pub mod traces {
    pub use crate::trace::{Loss, Record, Trace, What};
}

#[doc(no_inline)]
pub use explore::Explorer;
// Some rustdoc versions index the aliases of a re-export only, not those of its item.
#[doc(alias("fault model", "failure model"))]
pub use promise::Promise;
#[doc(no_inline)]
pub use quorate_check as check;
pub use quorate_core::{NodeId, Rng, Time};
pub use swarm::Swarm;
pub use violation::Violation;
#[doc(inline)]
pub use {
    faults::Faults,
    node::{Action, Event, Node},
    seeds::{Run, Seeds},
    world::World,
};
