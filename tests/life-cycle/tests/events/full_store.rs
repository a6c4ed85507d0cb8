//! Fills the key-value store to its limit, deploys in that state, and raises the limit again.

use quorate::kv::Error;
use quorate_life_cycle::Result;

use super::Event;
use crate::world::World;

pub(super) const EVENT: Event = Event { name: "full_store", run: |world| Box::pin(run(world)) };

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn a_store_reaches_its_limit() {
    crate::check(3, EVENT);
}

async fn run(world: &mut World) -> Result {
    let kv = world.cluster.client().kv("kv")?;
    let limits = kv.usage().await?.limits;
    world.load.allow_refusal(Some("over its limit"));
    // The load's locks come and go. So the ballast alone fills the store, whatever the load deletes.
    kv.put("ballast", [0; BALLAST_BYTES]).await?;
    kv.set_bytes_max(BALLAST_BYTES as u64).await?;
    let grown = kv.put("excess", "").await;
    if !matches!(grown, Err(Error::Full { .. })) {
        return Err(format!("a full store has answered {grown:?}").into());
    }
    // Each job's lock passes on, and the store stays full for longer than a backup may be late.
    let nodes = world.shuffled_nodes();
    world.roll(nodes, world.release).await?;
    world.run_for(25).await;
    kv.set_bytes_max(limits.bytes_max).await?;
    world.load.allow_refusal(None);
    Ok(())
}

const BALLAST_BYTES: usize = 4096;
