//! A key-value store whose log has each command of application version 1. The store is in memory and its only
//! snapshot is a restored backup, so a start applies all those commands again.

use std::fs;

use quorate_kv::{Handle, Store};

use crate::kv::start;
use crate::{Result, pairs};

const HISTORY_BYTES_MAX: u64 = 900_000;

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
