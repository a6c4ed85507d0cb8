//! The events. To add one, write a file like these and list it here.

mod added_store;
mod canary;
mod crash;
mod fast_clock;
mod full_stop;
mod full_store;
mod isolation;
mod missing_volumes;
mod new_disk;
mod new_disk_same_id;
mod resize;
mod restore;
mod rolling_restart;
mod slow_network;
mod slow_snapshot;
mod stalled_disk;
mod upgrade;

use futures_util::future::LocalBoxFuture;
use quorate_life_cycle::Result;

use crate::world::World;

/// Something that happens to a healthy cluster. It ends when its cause has ended, with as many nodes as at
/// its start.
#[derive(Clone, Copy)]
pub(crate) struct Event {
    pub(crate) name: &'static str,
    pub(crate) run: fn(&mut World) -> LocalBoxFuture<'_, Result>,
}

/// A node has one leaderless store, so this event needs a cluster without one, and is in no random sequence.
pub(crate) const ADDED_STORE: Event = added_store::EVENT;

pub(crate) const ALL: &[Event] = &[
    canary::EVENT,
    crash::EVENT,
    fast_clock::EVENT,
    full_stop::EVENT,
    full_store::EVENT,
    isolation::EVENT,
    missing_volumes::EVENT,
    new_disk::EVENT,
    new_disk_same_id::EVENT,
    resize::EVENT,
    restore::EVENT,
    rolling_restart::EVENT,
    slow_network::EVENT,
    slow_snapshot::EVENT,
    stalled_disk::EVENT,
    upgrade::EVENT,
];
