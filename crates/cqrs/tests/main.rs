//! Integration tests.
#![allow(clippy::unwrap_used)]

mod account;
mod command_ids;
#[cfg(feature = "wal")]
mod crash;
mod erasure;
mod events;
mod faulty;
mod gaps;
mod health;
mod projector;
mod relay;
#[cfg(feature = "jetstream")]
mod servers;
#[cfg(feature = "sqlite")]
mod sqlite;
mod suite;
#[cfg(feature = "wal")]
mod wal;
