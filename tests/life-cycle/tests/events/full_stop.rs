//! Sends SIGTERM to all nodes at once, and starts them again later.

use futures_util::future::try_join_all;
use quorate_life_cycle::Result;

use super::Event;
use crate::observer::Cause;
use crate::world::World;

pub(super) const EVENT: Event = Event { name: "full_stop", run: |world| Box::pin(run(world)) };

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn the_whole_cluster_stops_and_starts() {
    crate::check(3, EVENT);
}

async fn run(world: &mut World) -> Result {
    // Only remote clients can fail, because the nodes' applications end first.
    for node in world.nodes() {
        world.drain(node).await;
    }
    world.begin_fault().await;
    try_join_all(world.nodes().into_iter().map(|node| world.cluster.node(node).stop())).await?;
    for node in world.nodes() {
        world.cluster.stop(node).await;
    }
    world.run_for(20).await;
    // One host is back before the others, and its status must say what it waits for.
    let first = world.any_node();
    world.causes.add(first, Cause::NoMajority);
    world.cluster.restart(first).await?;
    world.run_for(3).await;
    Ok(world.cluster.start_stopped().await?)
}
