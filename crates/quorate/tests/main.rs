//! The tests of `Cluster`, linked as one binary. A new test file needs a `mod` line here.

mod agreement;
mod application;
mod backups;
mod bare;
mod config;
mod embedding;
mod fixture;
mod hazards;
mod init;
mod jobs;
mod kinds;
mod leaderless;
mod leaderless_client;
mod logs;
mod mirrors;
mod networks;
mod operations;
mod optional;
#[cfg(unix)]
mod private_files;
mod private_reasons;
mod procedures;
mod rate_limits;
mod reasons;
mod routes;
mod routing;
mod services;
mod settings;
mod sharded;
#[cfg(unix)]
mod signals;
mod status;
mod telemetry;
