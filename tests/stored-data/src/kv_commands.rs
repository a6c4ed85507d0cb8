//! A key-value store whose log has each command of application version 1. The store is in memory and its only
//! snapshot is a restored backup, so a start applies all those commands again.

use std::fs;
use std::path::Path;
use std::time::Duration;

use quorate_kv::{Handle, Log, Store};
use tokio::task::JoinSet;

use crate::kv::start;
use crate::{Result, pairs};

const HISTORY_BYTES_MAX: u64 = 900_000;

pub(crate) async fn write(data: &Path) -> Result {
    let log = data.join("kv-commands");
    let restored = quorate_raft::Backup::restore_file(data.join("kv.backup"), Log::open(&log)?, 1)?;

    let store = Store::in_memory().with_monotonic_revisions().with_history_age(Duration::from_secs(1));
    let kv = start(&log, store).await?;
    // The backup's limit would cut the history too, and so hide the compaction.
    kv.set_history_bytes_max(HISTORY_BYTES_MAX).await?;
    let moved = kv.put("moved", "old").await?;
    assert!(moved > 1 << 50, "the revision has moved to the wall clock");
    let compacted = kv.put("moved", "new").await?;
    while kv.usage().await?.oldest_revision < compacted {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    kv.shutdown().await;

    let kv = start(&log, Store::in_memory()).await?;
    let batching = kv.with_batching().await?;
    let before = kv.node().status().last.index;
    let mut puts = JoinSet::new();
    for (key, value) in pairs() {
        let batching = batching.clone();
        puts.spawn(async move { batching.put(format!("batched/{key}"), value).await });
    }
    for result in puts.join_all().await {
        result?;
    }
    let status = kv.node().status();
    assert!(status.last.index - before < 10, "the puts share log entries");
    assert_eq!(status.snapshot, restored, "no snapshot has replaced the commands");
    kv.shutdown().await;
    Ok(fs::write(data.join("kv-commands.revision"), compacted.to_string())?)
}

#[tokio::test]
async fn a_released_log_moves_the_revision_compacts_changes_a_limit_and_puts_a_batch() -> Result {
    crate::since("045c3594", async |data| {
        let compacted: u64 = fs::read_to_string(data.join("kv-commands.revision"))?.parse()?;
        let kv = start(&data.join("kv-commands"), Store::in_memory()).await?;
        let moved = kv.get("moved").await?.ok_or("a key is missing")?;
        assert_eq!(moved.mod_revision, compacted);

        let usage = kv.usage().await?;
        assert_eq!(usage.limits, crate::kv::limits().with_history_bytes_max(HISTORY_BYTES_MAX));
        assert_eq!(usage.revision, compacted + pairs().count() as u64, "each put has its own revision");
        assert_eq!(usage.oldest_revision, compacted);
        for (key, value) in pairs() {
            let entry = kv.get(format!("batched/{key}")).await?.ok_or("a batched key is missing")?;
            assert_eq!(entry.value, value);
        }
        kv.shutdown().await;
        Ok(())
    })
    .await
}
