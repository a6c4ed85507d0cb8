//! Runs the new release on one node for a while, tries its changed commands, and rolls that node back.

use quorate_life_cycle::{Release, Result};

use super::Event;
use crate::world::World;

pub(super) const EVENT: Event = Event { name: "canary", run: |world| Box::pin(run(world)) };

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn a_canary_is_rolled_back() {
    crate::check(3, EVENT);
}

async fn run(world: &mut World) -> Result {
    let node = world.any_node();
    world.deploy(node, Release::New).await?;
    if world.release == Release::Old {
        world.check_canary(node).await;
    }
    world.run_for(10).await;
    world.deploy(node, world.release).await
}
