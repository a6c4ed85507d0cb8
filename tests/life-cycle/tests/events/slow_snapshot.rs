//! Gives a node a new disk, on which each snapshot takes seconds to load.

use std::time::Duration;

use quorate_life_cycle::Result;

use super::Event;
use crate::world::World;

pub(super) const EVENT: Event = Event { name: "slow_snapshot", run: |world| Box::pin(run(world)) };

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn a_snapshot_is_slow_to_load() {
    crate::check(3, EVENT);
}

async fn run(world: &mut World) -> Result {
    let node = world.any_node();
    // The other nodes discard the start of their logs.
    world.run_for(10).await;
    world.begin_fault().await;
    world.environment.snapshot_load_time.set(Duration::from_secs(8));
    world.cluster.replace_disk_keeping_id(node).await?;
    world.environment.snapshot_load_time.set(Duration::ZERO);
    world.until_ready().await
}
