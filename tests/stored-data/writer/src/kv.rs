//! A key-value store in memory, one on redb, and a backup. Each has leases, history and limits, both in its
//! snapshot or file and in the log after it.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_kv::{Condition, Handle, Limits, Log, Member, Op, ServerConfig, Store, Txn};
use quorate_transport::MemoryNetwork;

use crate::values::{Profile, profile};
use crate::{Result, pairs, raft_state};

const TTL: Duration = Duration::from_secs(3600);
const FILE_VERSION_3: &[u8] = b"quorate-kv file\x03";

pub(crate) fn limits() -> Limits {
    Limits::default().with_bytes_max(1_000_000).with_history_bytes_max(2000)
}

pub(crate) async fn start(log: &Path, store: Store) -> Result<Member> {
    let (mut config, transport) = (raft_state::config(), MemoryNetwork::new(1.into()).join(1.into()));
    (config.snapshot_after_entries, config.snapshot_part_bytes) = (None, 1024);
    Ok(Member::start_with(config, Log::open(log)?, Arc::new(transport), store, ServerConfig::default())
        .await?)
}

pub(crate) async fn write(data: &Path) -> Result {
    let (file, saved) = (data.join("kv.redb"), data.join("kv.saved"));
    for (log, store) in [("kv-memory", Store::in_memory()), ("kv-disk", Store::open(&file, 1 << 20)?)] {
        let kv = start(&data.join(log), store).await?;
        kv.set_limits(limits()).await?;
        // Revisions 2 to 21.
        for (key, value) in pairs() {
            kv.put(key, value).await?;
        }
        kv.put_typed::<Profile>("typed", &profile()).await?;
        let revoked = kv.grant(TTL).await?;
        kv.put_with_lease("revoked", "old", revoked).await?;
        kv.put_with_lease("early", "leased", kv.grant(TTL).await?).await?;
        kv.put("late", "old").await?;
        kv.node().snapshot().await?;
        std::fs::copy(&file, &saved)?;

        let put = Op::put_with_lease("late", "leased", kv.grant(2 * TTL).await?);
        kv.txn(Txn::new().when(Condition::exists("late")).then(put).otherwise(Op::delete("typed"))).await?;
        kv.revoke(revoked).await?;
        if log == "kv-disk" {
            kv.node().backup_to(data.join("kv.backup")).await?;
        }
        kv.shutdown().await;
    }
    // As after a crash, only the log has the last commands.
    std::fs::rename(saved, &file)?;
    assert!(std::fs::read(file)?.starts_with(FILE_VERSION_3));
    assert!(data.join("kv.redb.marker").exists());
    Ok(())
}
