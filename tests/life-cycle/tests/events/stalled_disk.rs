//! Holds all of one node's disk work for a while.

use quorate::cluster::Handle;
use quorate_life_cycle::Result;

use super::Event;
use crate::observer::Cause;
use crate::world::World;

pub(super) const EVENT: Event = Event { name: "stalled_disk", run: |world| Box::pin(run(world)) };

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn a_disk_stalls() {
    crate::check(3, EVENT);
}

async fn run(world: &mut World) -> Result {
    let node = world.any_node();
    world.begin_fault().await;
    world.causes.add(node, Cause::Disk);
    world.cluster.app(node).disk.set(true);
    world.run_for(20).await;
    if world.cluster.node(node).health().is_ok() {
        return Err("a node with a stalled disk reports that it is ready".into());
    }
    world.causes.add(node, Cause::Joining);
    world.cluster.app(node).disk.set(false);
    Ok(())
}
