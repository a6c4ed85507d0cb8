//! The integration tests, linked as one binary. A new test file needs a `mod` line here.

#![expect(clippy::unwrap_used, reason = "a test helper panics as its test would")]

mod api;
mod batches;
mod clients;
mod cluster;
mod credentials;
#[cfg(unix)]
mod damaged_files;
mod disk;
mod healing;
mod history;
mod jobs;
mod lagging;
mod leases;
mod locks;
mod mirrors;
mod model;
#[cfg(unix)]
mod processes;
mod quiet_watches;
mod redeployments;
mod restores;
mod scans;
#[cfg(unix)]
mod servers;
mod sharded;
mod simulation;
mod watches;
mod workload;
