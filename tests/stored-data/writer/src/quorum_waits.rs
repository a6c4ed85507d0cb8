//! Leaderless stores of three nodes that wait for an operator: in a joint view that was submitted by hand,
//! and after a restore that one node has yet to take part in.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use quorate_clocks::source::ManualSource;
use quorate_core::{NodeId, Time};
use quorate_replication::quorum::config::Start;
use quorate_replication::quorum::view::Member;
use quorate_replication::quorum::{Config, Store, View};
use quorate_replication::storage::backup::restore;
use quorate_replication::storage::{Redb, StateName};
use quorate_transport::MemoryNetwork;

use crate::quorum_changes::state;
use crate::{Result, data_types};

const STATE_PLAN: StateName = StateName(11);
const STATE_UNMERGED: StateName = StateName(20);

/// The files of a store, and the network and clock of one run.
struct Run<'a> {
    directory: &'a Path,
    network: MemoryNetwork,
    wall: Time,
}

impl<'a> Run<'a> {
    /// Each run of a store begins a minute after the previous one.
    fn new(directory: &'a Path, number: u64) -> Self {
        let wall = Time::from_millis(1_750_000_000_000 + number * 60_000);
        Self { directory, network: MemoryNetwork::new(1.into()), wall }
    }

    async fn start(&self, id: u64, start: Start) -> Result<Store> {
        let mut config = Config::new(id.into(), View::new(3, [1, 2, 3].map(NodeId::new).map(Member::new)));
        config.start = start;
        config.keyspaces.extend(data_types::keyspaces());
        let storage = Redb::open(self.directory.join(format!("{id}.redb")))?;
        let builder = Store::builder(Arc::new(self.network.join(id.into())), storage, config);
        Ok(builder.wall(ManualSource::new(self.wall)).start().await?)
    }
}

async fn bootstrap(directory: &Path) -> Result<[Store; 3]> {
    fs::create_dir(directory)?;
    let run = Run::new(directory, 0);
    let node = |id| run.start(id, Start::Found);
    let (one, two, three) = tokio::try_join!(node(1), node(2), node(3))?;
    tokio::try_join!(one.ready(), two.ready(), three.ready())?;
    data_types::write(&one).await?;
    Ok([one, two, three])
}

/// The joint view replaces node 3 by node 4, which has never started.
pub(crate) async fn write_joint_view(data: &Path) -> Result {
    let directory = data.join("joint-view");
    let stores = bootstrap(&directory).await?;
    let joint = stores[0].view().joint([1, 2, 4].map(NodeId::new).map(Member::new));
    stores[0].change(joint.clone()).await?;
    for store in &stores {
        store.viewed(joint.epoch).await?;
    }
    for store in stores {
        assert_eq!(store.view(), joint);
        store.shutdown().await;
    }
    assert!(state(&directory.join("1.redb"), STATE_PLAN).is_err(), "the change has no plan");
    Ok(())
}

/// All nodes are restored from their backups. Nodes 2 and 3 have run, and node 1 has not.
pub(crate) async fn write_unmerged(data: &Path) -> Result {
    let directory = data.join("unmerged");
    let stores = bootstrap(&directory).await?;
    for (store, id) in stores.iter().zip(1..) {
        store.backup(directory.join(format!("{id}.backup"))).await?;
    }
    for (store, id) in stores.into_iter().zip(1..) {
        store.shutdown().await;
        let file = directory.join(format!("{id}.redb"));
        fs::remove_file(&file)?;
        restore(file.with_extension("backup"), &mut Redb::open(&file)?)?;
        fs::remove_file(file.with_extension("backup"))?;
    }

    let run = Run::new(&directory, 1);
    let (two, three) = tokio::try_join!(run.start(2, Start::Found), run.start(3, Start::Found))?;
    tokio::time::sleep(Duration::from_secs(5)).await;
    two.forsake(1.into());
    tokio::try_join!(two.ready(), three.ready())?;
    while [&two, &three].iter().any(|store| store.progress().unmerged != [NodeId::new(1)]) {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    tokio::join!(two.shutdown(), three.shutdown());
    let entry = state(&directory.join("3.redb"), STATE_UNMERGED)?;
    assert!(entry.windows(8).any(|node| node == 1_u64.to_le_bytes()), "{entry:?}");
    Ok(())
}
