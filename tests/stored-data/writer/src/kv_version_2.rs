//! The key-value store at application version 2: a file in the middle of its conversion to version 3, and a
//! log with the commands of that application version.

use std::fs;
use std::path::Path;
use std::time::Duration;

use quorate_kv::{Handle, Limits, Log, Store};
use quorate_raft::recovery::Backup;

use crate::Result;
use crate::kv::start;

/// Keys whose values move to the value log. They are enough for eight steps of the conversion.
fn large_pairs() -> impl Iterator<Item = (String, Vec<u8>)> {
    (0..512_u16).map(|n| (format!("large-{n:03}"), n.to_le_bytes().repeat(1950)))
}

/// A new store starts at application version 2, so this one is restored from the backup of release 0.1.4,
/// which `generate` supplies.
pub(crate) async fn write_half_converted(data: &Path) -> Result {
    let backup = data.join("half-converted/kv.backup");
    Backup::restore_file(&backup, Log::open(data.join("kv-converting"))?, 1)?;
    fs::remove_file(backup)?;
    let file = data.join("kv-converting.redb");
    let kv = start(&data.join("kv-converting"), Store::open(&file, 1 << 20)?).await?;
    kv.set_limits(Limits::default().with_history_bytes_max(0)).await?;
    for (key, value) in large_pairs() {
        kv.put(key, value).await?;
    }
    kv.node().snapshot().await?;
    assert!(fs::read(&file)?.starts_with(b"quorate-kv file\x02"));
    kv.node().commit_version(2).await?;
    // These keys lie before and after the position of the conversion.
    kv.put("large-000", vec![1; 200]).await?;
    kv.delete("large-511").await?;
    kv.node().snapshot().await?;
    kv.shutdown().await;
    drop(kv);
    assert_eq!(quorate_kv::offline::examine(&file, true, &mut drop)?.format, 3);
    Ok(())
}

/// The store is in memory and has no snapshot, so a start applies all commands again.
pub(crate) async fn write_commands(data: &Path) -> Result {
    let store = Store::in_memory().with_history_age(Duration::from_secs(1));
    let kv = start(&data.join("kv-version-2"), store).await?;
    kv.put("sampled", "old").await?;
    let compacted = kv.put("sampled", "new").await?;
    while kv.usage().await?.oldest_revision < compacted {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    kv.set_limits(Limits::default().with_bytes_max(1)).await?;
    assert!(kv.put("refused", "value").await.is_err(), "the store is full");
    let jobs = kv.for_own_records();
    let lease = jobs.grant(Duration::from_secs(3600)).await?;
    jobs.put_with_lease("quorate/jobs/exempt", "value", lease).await?;
    assert_eq!(kv.node().status().snapshot.index, 0, "no snapshot has replaced the commands");
    kv.shutdown().await;
    Ok(())
}
