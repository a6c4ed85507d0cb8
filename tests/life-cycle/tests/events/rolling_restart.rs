//! Restarts one node at a time with SIGTERM.

use quorate_life_cycle::Result;

use super::Event;
use crate::world::World;

pub(super) const EVENT: Event = Event { name: "rolling_restart", run: |world| Box::pin(run(world)) };

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn a_rolling_restart_disturbs_no_call() {
    crate::check(3, EVENT);
}

async fn run(world: &mut World) -> Result {
    let nodes = world.shuffled_nodes();
    world.roll(nodes, world.release).await
}
