//! Injected bugs, each of which violates one clause of the contract.

#[macro_use]
mod hooks;

mod addresses;
mod calls;
mod delivery;
mod handlers;
mod life;
mod messages;
mod queues;

use std::sync::Arc;

use super::broken::{CALLS_MAX, Hooks, Make};

/// An injected bug, and the clause that it violates.
pub(crate) struct Plant {
    pub(crate) clause: u8,
    pub(crate) name: &'static str,
    pub(crate) make: Make,
    pub(crate) calls_limit: usize,
}

/// All injected bugs.
pub(crate) fn all() -> Vec<Plant> {
    [
        messages::plants(),
        delivery::plants(),
        queues::plants(),
        calls::plants(),
        handlers::plants(),
        life::plants(),
        addresses::plants(),
    ]
    .into_iter()
    .flatten()
    .collect()
}

fn plant(clause: u8, name: &'static str, make: Make) -> Plant {
    Plant { clause, name, make, calls_limit: CALLS_MAX }
}

/// Hooks that begin in their default state.
fn fresh<H: Hooks + Default>(_: &super::broken::End) -> Arc<dyn Hooks> {
    Arc::new(H::default())
}

/// What the kit asks of a handler in the lowest byte of the channel.
const ASKS_ECHO: u64 = 0;
const ASKS_PANIC: u64 = 2;

fn asks(channel: u64) -> u64 {
    channel & 0xff
}
