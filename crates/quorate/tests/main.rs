//! The tests of `Cluster`, linked as one binary. A new test file needs a `mod` line here.

mod config;
mod fixture;
mod procedures;
mod routes;
mod services;
#[cfg(unix)]
mod signals;
