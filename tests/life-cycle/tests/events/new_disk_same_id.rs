//! Gives each node in turn an empty directory, with `node` set to its old ID.

use quorate_life_cycle::Result;

use super::Event;
use crate::world::World;

pub(super) const EVENT: Event = Event { name: "new_disk_same_id", run: |world| Box::pin(run(world)) };

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn each_node_gets_a_new_disk_and_keeps_its_id() {
    crate::check(3, EVENT);
}

async fn run(world: &mut World) -> Result {
    for node in world.shuffled_nodes() {
        world.begin_fault().await;
        world.cluster.replace_disk_keeping_id(node).await?;
        world.until_ready().await?;
    }
    Ok(())
}
