//! Adds the leaderless store to a running cluster, as the runbook says. One node's own port then closes for a while.

use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate::cluster::Handle;
use quorate_life_cycle::{Result, STORE};

use super::Event;
use crate::observer::Cause;
use crate::world::{StoreStage, World};

pub(super) const EVENT: Event = Event { name: "added_store", run: |world| Box::pin(run(world)) };

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn a_leaderless_store_is_added_and_a_port_closes() {
    crate::check(3, EVENT);
}

async fn run(world: &mut World) -> Result {
    world.environment.store.set(StoreStage::Started);
    for node in world.nodes() {
        world.causes.add(node, Cause::PeerLacksService);
        world.causes.add(node, Cause::AwaitsInit);
    }
    // Each step waits until the node is ready, and so until its application has bound its port.
    let nodes = world.shuffled_nodes();
    world.roll(nodes, world.release).await?;
    world.run_for(4).await;
    world.init(&[STORE]).await?;
    world.settle().await?;
    world.use_added_store()?;
    close_port(world).await
}

/// It is no fault of the cluster, so no call may fail.
async fn close_port(world: &mut World) -> Result {
    let number = world.any_node();
    world.cluster.app(number).is_port_open.store(false, Ordering::Relaxed);
    world.load.surge(Duration::from_millis(200));
    world.run_for(3).await;
    let node = world.cluster.node(number);
    if !node.health().is_err_and(|why| why.to_string().contains("`port`")) {
        return Err(format!("a node whose port is closed says: {:?}", node.health()).into());
    }
    for other in world.nodes() {
        let ready = world.cluster.node(other).ready_members().next().await.ok_or("a node has stopped")?;
        if ready.contains(&node.node_id()) || ready.len() + 1 != world.nodes().len() {
            return Err(
                format!("node {number} has closed its port, and node {other} routes to {ready:?}").into()
            );
        }
    }
    world.cluster.app(number).is_port_open.store(true, Ordering::Relaxed);
    Ok(())
}
