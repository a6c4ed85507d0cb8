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
    let restored = quorate_raft::recovery::Backup::restore_file(data.join("kv.backup"), Log::open(&log)?, 1)?;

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
