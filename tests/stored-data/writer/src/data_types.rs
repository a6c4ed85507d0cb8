//! The leaderless store's sets, maps, counters and values with a time to live, in keyspaces with names.

use std::time::Duration;

use quorate_replication::quorum::{Keyspace, Store};
use quorate_replication::storage::KeyspaceId;

use crate::{Result, pairs};

/// A `Cluster` reads the system clock, so the values must outlast the archive.
const CENTURY: Duration = Duration::from_secs(100 * 365 * 86_400);

pub(crate) fn keyspaces() -> [(KeyspaceId, Keyspace); 4] {
    [
        ("carts".into(), Keyspace::SET),
        ("profiles".into(), Keyspace::MAP),
        ("views".into(), Keyspace::COUNTER),
        ("sessions".into(), Keyspace::LAST_WRITER),
    ]
}

pub(crate) async fn write(store: &Store) -> Result {
    let carts = store.set("carts")?;
    let profiles = store.map("profiles")?;
    let views = store.counter("views")?;
    let sessions = store.last_writer("sessions".into())?;
    carts.add("ada", "removed").await?;
    profiles.insert("ada", "removed", "old").await?;
    for ((key, value), amount) in pairs().zip(1..) {
        carts.add("ada", key.clone()).await?;
        profiles.insert("ada", key.clone(), value.clone()).await?;
        views.increment(key.clone(), amount).await?;
        views.increment(key.clone(), -5).await?;
        sessions.put_with_ttl(key, value, CENTURY).await?;
    }
    carts.remove("ada", "removed").await?;
    profiles.remove("ada", "removed").await?;
    Ok(())
}
