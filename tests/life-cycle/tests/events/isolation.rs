//! Cuts one node off from its peers and the clients for a while.

use quorate::cluster::Handle;
use quorate_life_cycle::Result;

use super::Event;
use crate::observer::Cause;
use crate::world::World;

pub(super) const EVENT: Event = Event { name: "isolation", run: |world| Box::pin(run(world)) };

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn a_node_is_isolated() {
    crate::check(3, EVENT);
}

async fn run(world: &mut World) -> Result {
    let node = world.any_node();
    world.begin_fault().await;
    world.causes.add(node, Cause::NoMajority);
    world.causes.add(node, Cause::Joining);
    world.cluster.isolate(node);
    world.run_for(20).await;
    if world.cluster.node(node).health().is_ok() {
        return Err("an isolated node reports that it is ready".into());
    }
    world.cluster.heal();
    Ok(())
}
