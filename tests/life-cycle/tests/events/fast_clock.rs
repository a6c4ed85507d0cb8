//! Restarts a node on a host whose clock is 30 s fast, and then corrects the clock.

use std::time::Duration;

use quorate_life_cycle::Result;

use super::Event;
use crate::observer::Cause;
use crate::world::World;

pub(super) const EVENT: Event = Event { name: "fast_clock", run: |world| Box::pin(run(world)) };

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn a_clock_is_30_s_fast() {
    crate::check(3, EVENT);
}

async fn run(world: &mut World) -> Result {
    let node = world.any_node();
    world.begin_fault().await;
    world.causes.add(node, Cause::Clock);
    world.cluster.set_clock_ahead(node, Duration::from_secs(30));
    world.cluster.restart(node).await?;
    world.run_for(20).await;
    world.cluster.set_clock_ahead(node, Duration::ZERO);
    world.cluster.restart(node).await?;
    world.until_ready().await?;
    Ok(())
}
