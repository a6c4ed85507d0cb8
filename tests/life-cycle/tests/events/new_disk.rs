//! Gives each node in turn an empty directory and a new ID. The next node follows as soon as all are ready,
//! so a node that is ready too early costs the last copy.

use quorate_life_cycle::Result;

use super::Event;
use crate::world::World;

pub(super) const EVENT: Event = Event { name: "new_disk", run: |world| Box::pin(run(world)) };

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn each_node_gets_a_new_disk() {
    crate::check(3, EVENT);
}

async fn run(world: &mut World) -> Result {
    for node in world.shuffled_nodes() {
        world.begin_fault().await;
        world.cluster.replace_disk(node).await?;
        world.until_ready().await?;
    }
    Ok(())
}
