//! A quorum store with a keyspace of each consistency mode. Node 3 missed every write, and node 1 holds hints
//! for it: in a log of their own, or in its storage for the second copy of the store, in [`STORED_HINTS`].

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_clocks::source::ManualSource;
use quorate_core::{NodeId, Time};
use quorate_replication::quorum::config::{AskFirst, Hedge, Repair, Start};
use quorate_replication::quorum::hints::HintsOnDisk;
use quorate_replication::quorum::keyspace::Context;
use quorate_replication::quorum::view::Member;
use quorate_replication::quorum::{Config, Keyspace, Store, View};
use quorate_replication::storage::{KeyspaceId, Redb};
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

pub(crate) async fn write(data: &Path) -> Result {
    std::fs::create_dir(data.join(STORED_HINTS))?;
    write_store(&data.join(STORED_HINTS)).await?;
    write_store(data).await
}

async fn write_store(data: &Path) -> Result {
    let network = MemoryNetwork::new(1.into());
    let node = |id| start(data, &network, id, Start::Found);
    let (one, two, three) = tokio::try_join!(node(1), node(2), node(3))?;
    tokio::try_join!(one.filled(), two.filled(), three.filled())?;
    three.shutdown().await;
    for sibling in ["a", "b"] {
        one.causal(CAUSAL)?.put("siblings", sibling, &Context::default()).await?;
    }
    one.last_writer(LAST_WRITER)?.put("deleted", "old").await?;
    one.last_writer(LAST_WRITER)?.delete("deleted").await?;
    for (key, value) in pairs() {
        one.causal(CAUSAL)?.put(key.clone(), value.clone(), &Context::default()).await?;
        one.last_writer(LAST_WRITER)?.put(key.clone(), value.clone()).await?;
        one.register(REGISTER)?.write(key.clone(), value.clone()).await?;
        one.consensus(CONSENSUS)?.set(key, value).await?;
    }
    // A hint is stored one second after its write.
    tokio::time::sleep(Duration::from_secs(3)).await;
    if data.ends_with(STORED_HINTS) {
        one.backup(data.join("quorum-1.backup")).await?;
        two.backup(data.join("quorum-2.backup")).await?;
    }
    tokio::join!(one.shutdown(), two.shutdown());
    Ok(())
}
