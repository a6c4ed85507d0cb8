//! Raises the round trip to 80 ms, and restarts a node on that network.

use std::time::Duration;

use quorate_life_cycle::Result;

use super::Event;
use crate::world::{ROUND_TRIP, World};

pub(super) const EVENT: Event = Event { name: "slow_network", run: |world| Box::pin(run(world)) };

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn the_round_trip_is_80_ms() {
    crate::check(3, EVENT);
}

async fn run(world: &mut World) -> Result {
    world.cluster.set_round_trip(Duration::from_millis(80));
    world.run_for(10).await;
    let node = world.any_node();
    world.deploy(node, world.release).await?;
    world.cluster.set_round_trip(ROUND_TRIP);
    Ok(())
}
