#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

pub mod check;
mod clients;
mod clock;
#[cfg(feature = "tokio")]
#[cfg_attr(docsrs, doc(cfg(feature = "tokio")))]
pub mod driver;
mod explore;
mod faults;
mod network;
mod node;
mod partition;
mod promise;
mod queue;
mod recorder;
mod reduction;
mod seeds;
mod swarm;
mod trace;
mod violation;
mod wired;
mod world;

pub use clients::{Answers, Asked, Clients, RequestId};
pub use clock::WallClock;
pub use explore::{CounterExample, Explored, Explorer, Level, Scene};
pub use faults::{Clocks, Coup, Disks, Faults, Rhythm, Victim};
pub use network::{Link, Network};
pub use node::{Action, Event, NO_FINGERPRINT, Node, Start};
pub use partition::{Partition, PartitionKind};
pub use promise::{ClockPromise, DiskPromise, Promise};
pub use quorate_core::{Core, Fingerprint, NodeId, Rng, Time};
pub use recorder::{Recorder, Ticket};
pub use reduction::{Reduction, ReductionError, Strike, StrikeKind};
pub use seeds::{Failure, Run, Seeds, SeedsError, Shrunk, Summary};
pub use swarm::{Draw, Swarm};
pub use trace::{Loss, Record, Trace, What};
pub use violation::Violation;
pub use wired::{Wired, Wiring};
pub use world::{Allowance, Step, StepKind, World};
