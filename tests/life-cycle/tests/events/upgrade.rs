//! Deploys the new release on one node at a time, and then uses the service that it adds.

use quorate_life_cycle::{ADDED_SERVICE, Release, Result};

use super::Event;
use crate::world::World;

pub(super) const EVENT: Event = Event { name: "upgrade", run: |world| Box::pin(run(world)) };

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn all_nodes_are_upgraded() {
    crate::check(3, EVENT);
}

async fn run(world: &mut World) -> Result {
    let nodes = world.shuffled_nodes();
    world.roll(nodes, Release::New).await?;
    world.release = Release::New;
    for node in world.nodes() {
        world.cluster.config_mut(node).adding.clear();
    }
    world.cluster.client().kv(ADDED_SERVICE)?.put("key", "value").await?;
    Ok(())
}
