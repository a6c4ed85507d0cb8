//! The leaderless store's sets, maps, counters and values with a time to live, in keyspaces with names.

use quorate_quorum::{Keyspace, Store};
use quorate_storage::KeyspaceId;

use crate::{Result, pairs};

pub(crate) fn keyspaces() -> [(KeyspaceId, Keyspace); 4] {
    [
        ("carts".into(), Keyspace::SET),
        ("profiles".into(), Keyspace::MAP),
        ("views".into(), Keyspace::COUNTER),
        ("sessions".into(), Keyspace::LAST_WRITER),
    ]
}

/// Reads all that [`write`] has written.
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
