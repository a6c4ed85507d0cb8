//! Simulation of async code on Tokio's paused clock, over a fault-injecting transport.
//!
//! Use this module for code that awaits, spawns or sleeps and so cannot be a [`Node`](crate::Node). Implement
//! [`Program`] and pass a scenario to [`simulate`]. A typical scenario starts fault injection
//! ([`Cluster::unleash`]), stops it ([`Cluster::heal`]) and checks liveness ([`Cluster::demand`]).
//! [`Seeds`](crate::Seeds) reports, shrinks and replays failures.
//!
//! ```
//! # use std::time::Duration;
//! use quorate_sim::driver::{self, Boot, Plan, Program};
//! use quorate_sim::{Faults, Seeds};
//! struct Idle;
//! impl Program for Idle {
//!     type Node = ();
//!     async fn start(&self, _boot: Boot) -> Result<(), String> { Ok(()) }
//! }
//! Seeds::from_env(0..3, "cargo test")?.check(|run| {
//!     let faults = Faults::draw_within(&mut run.swarm, &driver::promise());
//!     driver::simulate(run, &Plan::default(), Idle, async |cluster| {
//!         cluster.unleash(faults);
//!         cluster.pass(Duration::from_secs(5)).await;
//!         cluster.heal().await?;
//!         cluster.demand("all run", Duration::from_secs(1), async { cluster.running().len() }).await?;
//!         Ok(())
//!     })
//! });
//! # Ok::<(), quorate_sim::seeds::SeedsError>(())
//! ```
//!
//! # Faults
//!
//! Nodes communicate over a [`MemoryNetwork`](quorate_transport::MemoryNetwork) wrapped in
//! [`Faulty`](quorate_transport::faulty::Faulty). Messages can be lost, duplicated, delayed and reordered. Links can
//! be cut, slowed or clogged. Nodes can crash and restart.
//!
//! Corruption, process pauses and clock faults are not supported; all nodes share Tokio's clock. The program
//! must inject any disk faults itself. Start from the fault model that [`promise`] returns.
//!
//! # Determinism
//!
//! The runtime has one thread, and time advances only when all tasks are idle. For a seed to replay, the
//! program must read only Tokio's clock, derive randomness from [`Boot::seed`], and use no threads. The clock
//! waits for `spawn_blocking`, but such a call ends at an arbitrary point among the tasks of the same
//! instant.
//!
//! A Raft `Node` needs no special settings: here it takes its randomness and wall clock from the seed, and
//! runs its storage and snapshots on the simulation's thread.
//!
//! Tokio chooses at random among the ready branches of a `select!` that is not `biased`, and among the tasks
//! that wait on one `watch` channel. It accepts a seed for this only if it is built with
//! `RUSTFLAGS="--cfg tokio_unstable"`.
//!
//! If a seed does not replay, its failure report says so and shows the first difference between two runs.
//!
//! # Cost
//!
//! Each message involves tasks, timers and locks, so prefer the much faster [`World`](crate::World) for
//! sans-IO code. A task that never waits stops the clock and hangs the run.

mod boot;
mod cluster;
mod links;
mod nemesis;
mod program;
mod run;
mod witness;

pub use boot::Boot;
pub use cluster::Cluster;
pub use program::{Plan, Program, promise};
pub use run::simulate;
