//! Crashes each node in turn, and starts it again on its directory.

use quorate_life_cycle::Result;

use super::Event;
use crate::world::World;

pub(super) const EVENT: Event = Event { name: "crash", run: |world| Box::pin(run(world)) };

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn each_node_crashes() {
    crate::check(3, EVENT);
}

async fn run(world: &mut World) -> Result {
    for node in world.shuffled_nodes() {
        world.begin_fault().await;
        world.cluster.crash(node).await;
        world.run_for(4).await;
        world.cluster.restart(node).await?;
        world.until_ready().await?;
    }
    Ok(())
}
