//! Operational procedures, through `Node` over a transport on a paused clock.

mod addresses;
mod config;
mod disks;
mod duplicates;
mod fleet;
mod health;
mod links;
mod members;
#[cfg(feature = "metrics")]
mod metrics;
mod names;
mod readiness;
mod reads;
mod recovery;
mod snapshots;
mod stopping;
mod takeover;
mod tcp;
