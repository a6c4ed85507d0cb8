//! Deterministic simulation testing for distributed systems: run a cluster in one thread with seeded fault injection,
//! then shrink and replay any failure.
//!
//! Requires Rust 1.85. With `QUORATE` set to the path of a checkout of the repository:
//!
//! ```sh
//! cargo add quorate-sim --path "$QUORATE/crates/sim"
//! ```
//!
//! | Task | Use |
//! |---|---|
//! | Simulate a sans-IO protocol | [`Node`] and [`World`]; [`Wiring`] adapts a [`Core`] |
//! | Simulate async Tokio code | the `driver` module (feature `tokio`, off by default) |
//! | Run, shrink and replay many seeds | [`Seeds`] |
//! | Declare a fault model and inject faults | [`Promise`], [`Faults`], [`World::unleash`] |
//! | Check safety and liveness | [`World::invariant`], [`World::demand`] |
//! | Generate requests and record a history | [`Clients`], [`Recorder`] |
//! | Model-check a small cluster | [`Explorer`] |
//! | Check linearizability, weaker models or transaction isolation | [`check`] (the `quorate-check` crate), or the `quorate-check` program |
//!
//! The crate's `README.md` lists limits and guarantees. See also `docs/simulation.md` and `docs/design.md`.
//!
//! # Example
//!
#![doc = concat!("```\n", include_str!("../examples/hello_sim.rs"), "```")]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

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
// Some rustdoc versions index the aliases of a re-export only, not those of its item.
#[doc(alias("leader crash"))]
pub use faults::Coup;
pub use faults::{Clocks, Disks, Faults, Rhythm, Victim};
pub use network::{Link, Network};
pub use node::{Action, Event, NO_FINGERPRINT, Node, Start};
pub use partition::{Partition, PartitionKind};
#[doc(alias("fault model", "failure model"))]
pub use promise::Promise;
pub use promise::{ClockPromise, DiskPromise};
#[doc(inline)]
pub use quorate_check as check;
pub use quorate_core::{Core, Fingerprint, NodeId, Rng, Time};
pub use recorder::{Recorder, Ticket};
#[doc(alias("injected fault"))]
pub use reduction::Strike;
pub use reduction::{Reduction, ReductionError, StrikeKind};
pub use seeds::{Failure, Run, Seeds, SeedsError, Shrunk, Summary};
pub use swarm::{Draw, Swarm};
pub use trace::{Loss, Record, Trace, What};
pub use violation::Violation;
pub use wired::{Wired, Wiring};
pub use world::{Allowance, Step, StepKind, World};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
