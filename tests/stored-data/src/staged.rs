//! A deposed single leader, stopped after it staged a rollback and before it installed the staged changes.

use std::sync::Arc;

use bytes::Bytes;
use quorate_single_leader::{Config, Freshness, Replica};
use quorate_storage::{Key, KeyspaceId, Redb, Storage};
use quorate_transport::MemoryNetwork;

const STAGED: KeyspaceId = KeyspaceId::new(3);

#[tokio::test]
async fn a_released_replica_installs_its_staged_changes_without_its_leader() -> crate::Result {
    crate::since("f24fc02", async |data| {
        let storage = Redb::open(data.join("staged.redb"))?;
        assert_eq!(storage.scan(STAGED, b"", 1 << 20)?.records.len(), 2);
        assert_eq!(storage.get(&Key::new(KeyspaceId::new(0), "changed"))?, Some("lost".into()));
        let transport = Arc::new(MemoryNetwork::new(1.into()).join(1.into()));
        let one = Replica::start(transport, storage, Config::new(1, [1, 2])).await?;
        for (key, value) in [("untouched", Some("kept")), ("changed", Some("kept")), ("added", None)] {
            assert_eq!(one.fresh(Freshness::ANY).get(key).await?, value.map(Bytes::from), "{key}");
        }
        one.shutdown().await;
        Ok(())
    })
    .await
}
