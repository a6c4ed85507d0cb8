//! Rolling upgrades from the last release, between processes. README.md describes them.

// Reserving a port for another process relies on the Linux meaning of SO_REUSEADDR.
#![cfg(target_os = "linux")]
#![expect(clippy::unwrap_used, reason = "what is unwrapped in a test is what it expects")]

mod cluster;
mod gossip;
mod group;
mod leaders;
mod load;
mod process;
#[path = "../src/protocol.rs"]
mod protocol;
mod wait;
