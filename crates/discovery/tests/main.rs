//! The crate's integration tests, in one binary.
#![allow(clippy::unwrap_used)]

mod api;
#[cfg(feature = "dns")]
mod dns;
#[cfg(feature = "gossip")]
mod gossip;
#[cfg(feature = "registry")]
mod registry;
#[cfg(feature = "registry")]
mod registry_clients;
#[cfg(any(feature = "dns", feature = "etcd"))]
mod servers;
mod support;
