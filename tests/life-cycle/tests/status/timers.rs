//! Leaves the cluster alone until its timers have run out, and then compares its status with the model.

use std::sync::atomic::Ordering;
use std::time::Duration;

use quorate::cluster::Handle;
use quorate_life_cycle::{Property, Result, Violation};
use tokio::time::{Instant, sleep, sleep_until};

use super::model;
use crate::backups;
use crate::world::World;

pub(crate) async fn let_timers_run_out(world: &mut World) -> Vec<Violation> {
    if let Err(error) = wait_and_compare(world).await {
        world.load.report("the status", Property::TrueReason, error.to_string());
    }
    world.load.take_violations()
}

/// Calls and backups cost CPU time, so there are none during the wait.
pub(crate) async fn wait_and_compare(world: &mut World) -> Result {
    world.environment.is_idle.store(true, Ordering::Relaxed);
    // The watch of the backups expects none during a fault.
    world.load.begin_fault();
    schedule_backups(world, 10 * TIMER_MAX).await?;
    let compared = compare_at_rest(world).await;

    schedule_backups(world, backups::INTERVAL).await?;
    world.load.end_fault();
    world.environment.is_idle.store(false, Ordering::Relaxed);
    // No timer may have cost any data.
    world.load.check_all().await;
    compared
}

/// The heartbeats of the whole wait cost several times as much as an event. So a build with debug assertions
/// stops waiting once the status agrees with the model.
async fn compare_at_rest(world: &mut World) -> Result {
    let end = Instant::now() + TIMER_MAX;
    while cfg!(debug_assertions) && Instant::now() < end {
        sleep(PAUSE).await;
        if model::compare(world).await.is_ok() {
            return Ok(());
        }
    }
    sleep_until(end).await;
    model::compare(world).await
}

async fn schedule_backups(world: &World, interval: Duration) -> Result {
    for node in world.nodes() {
        let runner = world.cluster.app(node).backups.borrow().clone();
        runner.shutdown().await;
    }
    for node in world.nodes() {
        let app = world.cluster.app(node);
        app.backups.replace(world.environment.schedule_backups(
            world.cluster.node(node),
            &app.kv,
            interval,
        )?);
    }
    Ok(())
}

/// A silent member is removed after five minutes, and a session expires after as long. The rest is for the
/// work that follows.
const TIMER_MAX: Duration = Duration::from_secs(330);
const PAUSE: Duration = Duration::from_secs(3);
