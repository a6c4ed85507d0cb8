//! The leaderless store's sets, maps, counters and values with a time to live, in keyspaces with names.

use std::time::Duration;

use quorate_replication::{Keyspace, KeyspaceId, Store};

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

/// Reads all that [`write`] has written.
#[cfg(test)]
pub(crate) async fn check(store: &Store) -> Result {
    let cart = store.set("carts")?.get("ada").await?;
    let profile = store.map("profiles")?.get("ada").await?;
    assert_eq!(cart.len(), pairs().count());
    assert_eq!(profile.len(), pairs().count());
    for ((key, value), amount) in pairs().zip(1..) {
        assert!(cart.contains(&key), "{key}");
        assert_eq!(profile.get_all(&key), std::slice::from_ref(&value));
        assert_eq!(store.counter("views")?.get(key.clone()).await?, amount - 5);
        assert_eq!(store.last_writer("sessions".into())?.get(key).await?, Some(value));
    }
    Ok(())
}

/// Changes a record of each data type, which must build on the stored one.
#[cfg(test)]
pub(crate) async fn check_updates(store: &Store) -> Result {
    let carts = store.set("carts")?;
    carts.remove("ada", "key-0").await?;
    assert_eq!(carts.get("ada").await?.len(), pairs().count() - 1);
    let profiles = store.map("profiles")?;
    profiles.insert("ada", "key-0", "new").await?;
    assert_eq!(profiles.get("ada").await?.get_all("key-0"), ["new"]);
    let views = store.counter("views")?;
    views.increment("key-0", 10).await?;
    assert_eq!(views.get("key-0").await?, 6);
    Ok(())
}
