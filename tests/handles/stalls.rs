//! A replicated store whose disk stops responding.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use futures_util::FutureExt;
use quorate_driver::Handle;
use quorate_multi_leader::{self as multi_leader, Site};
use quorate_quorum::Store;
use quorate_quorum::config::Start;
use quorate_quorum::view::{Member, View};
use quorate_single_leader::{self as single_leader, Replica};
use quorate_storage::{Key, KeyspaceId, MemoryStorage, Recovered, Scanned, Storage, StorageError, Write};
use quorate_transport::{MemoryNetwork, Transport};
use tokio::time::{Instant, advance};

/// Its health check waits for the lock.
struct Stalling(MemoryStorage, Arc<Mutex<()>>);

impl Storage for Stalling {
    fn recover(&self) -> Result<Recovered, StorageError> {
        self.0.recover()
    }

    fn get(&self, key: &Key) -> Result<Option<Bytes>, StorageError> {
        self.0.get(key)
    }

    fn scan(&self, keyspace: KeyspaceId, from: &[u8], bytes_max: usize) -> Result<Scanned, StorageError> {
        self.0.scan(keyspace, from, bytes_max)
    }

    fn write(&mut self, batch: &[Write]) -> Result<(), StorageError> {
        self.0.write(batch)
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        self.0.sync()
    }

    fn check_health(&self) -> Result<(), StorageError> {
        drop(self.1.lock());
        Ok(())
    }
}

#[expect(clippy::await_holding_lock, reason = "the lock stalls the storage's thread")]
async fn check_stall<H: Handle>(start: impl AsyncFnOnce(Arc<dyn Transport>, Stalling) -> H) {
    let (disk, network) = (Arc::new(Mutex::new(())), MemoryNetwork::new(1.into()));
    let storage = Stalling(MemoryStorage::new(1.into()), Arc::clone(&disk));
    let handle = start(Arc::new(network.join(1.into())), storage).await;
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert_eq!(handle.health(), Ok(()));

    let (stall, since, mut changes) = (disk.lock().unwrap(), Instant::now(), handle.watch());
    // A blocked thread keeps the paused clock from advancing by itself.
    while changes.next().now_or_never().is_none() || handle.health().is_ok() {
        assert!(since.elapsed() < Duration::from_secs(8), "the stall was not reported");
        advance(Duration::from_millis(10)).await;
    }
    assert!(handle.health().is_err_and(|why| !why.is_stopped() && why.to_string().contains("storage")));

    drop(stall);
    while handle.health().is_err() {
        changes.next().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_is_unhealthy_while_its_storage_is_stalled() {
    let view = View::new(1, [Member::from(1)]);
    let config =
        quorate_quorum::Config { start: Start::Found, ..quorate_quorum::Config::new(1.into(), view) };
    check_stall(async |transport, storage| Store::start(transport, storage, config).await.unwrap()).await;
    let config = single_leader::Config::new(1, [1]).founded_by(1);
    check_stall(async |transport, storage| Replica::start(transport, storage, config).await.unwrap()).await;
    let config = multi_leader::Config::new(1).conflicts(multi_leader::Conflicts::LastWriter);
    check_stall(async |transport, storage| Site::start(transport, storage, config).await.unwrap()).await;
}
