//! Integration tests.
#![allow(clippy::unwrap_used)]

mod account;
#[cfg(feature = "wal")]
mod crash;
mod events;
mod projector;
mod relay;
#[cfg(feature = "jetstream")]
mod servers;
#[cfg(feature = "sqlite")]
mod sqlite;
mod suite;
#[cfg(feature = "wal")]
mod wal;
