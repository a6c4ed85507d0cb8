//! A quorum store with a keyspace of each consistency mode. Node 3 missed every write, and node 1 holds hints
//! for it: in a log of their own, or in its storage for the second copy of the store, in [`STORED_HINTS`].

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_clocks::source::ManualSource;
use quorate_core::{NodeId, Time};
use quorate_quorum::config::{AskFirst, Hedge, Repair, Start};
use quorate_quorum::hints::HintsOnDisk;
use quorate_quorum::view::Member;
use quorate_quorum::{Config, Keyspace, Store, View};
use quorate_storage::{KeyspaceId, Redb};
use quorate_transport::MemoryNetwork;

use crate::{Result, pairs};

const CAUSAL: KeyspaceId = KeyspaceId::new(1);
const LAST_WRITER: KeyspaceId = KeyspaceId::new(2);
const REGISTER: KeyspaceId = KeyspaceId::new(3);
const CONSENSUS: KeyspaceId = KeyspaceId::new(4);

/// The directory of the store that has the default hint log, and backups.
const STORED_HINTS: &str = "stored-hints";

async fn start(data: &Path, network: &MemoryNetwork, id: u64, start: Start) -> Result<Store> {
    let mut config = Config::new(id.into(), View::new(3, [1, 2, 3].map(NodeId::new).map(Member::new)))
        .keyspace(CAUSAL, Keyspace::CAUSAL)
        .keyspace(LAST_WRITER, Keyspace::LAST_WRITER)
        .keyspace(REGISTER, Keyspace::REGISTER)
        .keyspace(CONSENSUS, Keyspace::CONSENSUS);
    config.start = start;
    // Only hints may bring node 3 up to date.
    config.anti_entropy = None;
    config.repair = Repair::Off;
    // A read at level ONE then asks the local replica first.
    config.ask = AskFirst::Enough { hedge: Hedge::After(Duration::from_secs(2)) };
    // A fixed wall clock keeps the hints from expiring. Restarts happen a minute after the first start.
    let wall = Time::from_millis(1_750_000_000_000 + if start == Start::Found { 0 } else { 60_000 });
    let records = Redb::open(data.join(format!("quorum-{id}.redb")))?;
    let mut builder = Store::builder(Arc::new(network.join(id.into())), records, config);
    if !data.ends_with(STORED_HINTS) {
        builder = builder.hints(HintsOnDisk::open(data.join(format!("hints-{id}")))?);
    }
    Ok(builder.wall(ManualSource::new(wall)).start().await?)
}

/// Whether the store's own replica has all the writes that hints cover.
async fn is_complete(store: &Store) -> Result<bool> {
    let causal = store.causal(CAUSAL)?.at(quorate_quorum::Level::ONE);
    let last_writer = store.last_writer(LAST_WRITER)?.at(quorate_quorum::Level::ONE);
    let mut complete = causal.get("siblings").await?.values == ["a", "b"];
    complete &= last_writer.get("deleted").await?.is_none();
    for (key, value) in pairs() {
        complete &= causal.get(key.clone()).await?.values == [&value];
        complete &= last_writer.get(key).await? == Some(value);
    }
    Ok(complete)
}

#[tokio::test]
async fn a_released_store_serves_every_record_and_delivers_its_hints() -> Result {
    crate::for_each_release(check_store).await
}

#[tokio::test]
async fn a_released_store_delivers_the_hints_in_its_storage() -> Result {
    crate::since("82db914", async |data| check_store(&data.join(STORED_HINTS)).await).await
}

#[tokio::test]
async fn released_backups_of_a_store_become_a_new_cluster() -> Result {
    crate::since("82db914", async |data| {
        let (data, network) = (&data.join(STORED_HINTS), MemoryNetwork::new(1.into()));
        crate::replication::restore(&data.join("quorum-1"))?;
        crate::replication::restore(&data.join("quorum-2"))?;
        std::fs::remove_file(data.join("quorum-3.redb"))?;
        let node = |id| start(data, &network, id, Start::Found);
        let (one, two, three) = tokio::try_join!(node(1), node(2), node(3))?;
        tokio::try_join!(one.filled(), two.filled(), three.filled())?;
        // Node 3 is empty, and would answer a read for which the local replica is slow.
        network.isolate(3.into());
        assert!(is_complete(&one).await?);
        for (key, value) in pairs() {
            assert_eq!(two.register(REGISTER)?.read(key.clone()).await?.as_ref(), Some(&value));
            assert_eq!(two.consensus(CONSENSUS)?.get(key).await?, Some(value));
        }
        tokio::join!(one.shutdown(), two.shutdown(), three.shutdown());
        Ok(())
    })
    .await
}

async fn check_store(data: &Path) -> Result {
    let network = MemoryNetwork::new(1.into());
    let node = |id| start(data, &network, id, Start::Join);
    let three = node(3).await?;
    assert!(!is_complete(&three).await?);
    // `isolate` would miss the nodes that have yet to join, and node 3 could answer their reads.
    network.cut(3.into(), 1.into());
    network.cut(3.into(), 2.into());
    let (one, two) = tokio::try_join!(node(1), node(2))?;
    for store in [&one, &two] {
        assert!(is_complete(store).await?);
        for (key, value) in pairs() {
            assert_eq!(store.register(REGISTER)?.read(key.clone()).await?.as_ref(), Some(&value));
            assert_eq!(store.consensus(CONSENSUS)?.get(key).await?, Some(value));
        }
    }
    network.heal_all();
    while !is_complete(&three).await? {}
    tokio::join!(one.shutdown(), two.shutdown());
    assert!(is_complete(&three).await?, "node 3 answers alone");
    three.shutdown().await;
    Ok(())
}
