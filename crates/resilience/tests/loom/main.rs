//! Every interleaving of a few threads on what is lock-free.
#![cfg(quorate_loom)]

mod breaker;
mod budget;
mod bulkhead;
mod limit;
mod shedding;

use quorate_core::Time;

fn at(millis: u64) -> Time {
    Time::from_millis(millis)
}
