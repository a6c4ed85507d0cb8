//! Starts all nodes without their volumes, and later on them. The remote clients keep calling.

use std::fs;
use std::time::Duration;

use quorate::cluster::{Cluster, Handle};
use quorate::driver::handle::Unhealthy;
use quorate_life_cycle::Result;
use serde_json::Value;
use tokio::time::sleep;

use super::Event;
use crate::observer::Cause;
use crate::world::World;

pub(super) const EVENT: Event = Event { name: "missing_volumes", run: |world| Box::pin(run(world)) };

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn all_nodes_start_without_their_volumes() {
    crate::check(3, EVENT);
}

async fn run(world: &mut World) -> Result {
    world.begin_fault().await;
    let ids = Vec::from_iter(world.nodes().into_iter().map(|node| world.cluster.node(node).node_id()));
    world.crash_all().await;
    let mut settings = Vec::new();
    for (node, id) in world.nodes().into_iter().zip(ids) {
        let config = world.cluster.config_mut(node);
        settings.push(config.clone());
        config.directory.set_extension("empty");
        config.node = Some(id);
        world.causes.add(node, Cause::AwaitsInit);
    }

    world.cluster.start_stopped().await?;
    sleep(WAIT).await;
    for node in world.nodes() {
        check_that_it_waits(world.cluster.node(node)).await?;
    }

    for (node, config) in world.nodes().into_iter().zip(settings) {
        world.cluster.crash(node).await;
        fs::remove_dir_all(&world.cluster.config_mut(node).directory)?;
        *world.cluster.config_mut(node) = config;
        world.causes.add(node, Cause::NoMajority);
    }
    world.cluster.start_stopped().await?;
    world.settle().await?;
    // An operator who runs it by mistake loses nothing.
    world.init(&[]).await
}

async fn check_that_it_waits(node: &Cluster) -> Result {
    let services = node.status().services;
    let names_init = |why: &Unhealthy| why.to_string().contains("`quorate-admin init`");
    if node.health().is_ok() || !services.iter().all(|it| it.health.as_ref().is_err_and(names_init)) {
        return Err(format!("an empty node does not wait for `init`: {services:?}").into());
    }
    let status: Value = serde_json::from_str(&node.status_json().await?)?;
    if status["findings"][0]["cause"] != "awaits_init" {
        return Err(format!("the status of the empty nodes says: {}", status["findings"]).into());
    }
    Ok(())
}

/// Longer than empty nodes would listen for a cluster before they formed one.
const WAIT: Duration = Duration::from_secs(15);
