//! Leaderless stores of three nodes that wait for an operator: in a joint view that was submitted by hand,
//! and after a restore that one node has yet to take part in.

use std::path::Path;
use std::sync::Arc;

use quorate_clocks::source::ManualSource;
use quorate_core::{NodeId, Time};
use quorate_quorum::config::Start;
use quorate_quorum::error::{Error, Refusal, StoreError};
use quorate_quorum::view::Member;
use quorate_quorum::{Config, Store, View};
use quorate_storage::Redb;
use quorate_transport::MemoryNetwork;

use crate::{Result, data_types};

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

/// The joint view replaces node 3 by node 4, which has never started.
#[tokio::test(start_paused = true)]
async fn a_released_joint_view_without_a_plan_serves_and_is_completed() -> Result {
    crate::since("f2b00856", async |data| {
        let directory = data.join("joint-view");
        let run = Run::new(&directory, 1);
        let node = |id| run.start(id, Start::Join);
        let (one, two, three) = tokio::try_join!(node(1), node(2), node(3))?;
        let sets = |view: View| {
            let nodes = |set: Vec<Member>| Vec::from_iter(set.iter().map(|member| member.node.get()));
            Vec::from_iter([view.members].into_iter().chain(view.next).map(nodes))
        };
        for store in [&one, &two, &three] {
            assert_eq!(sets(store.view()), [[1, 2, 3], [1, 2, 4]]);
        }
        data_types::check(&one).await?;

        let four = node(4).await?;
        one.replace_node(3, 4).await?;
        assert_eq!(sets(one.view()), [[1, 2, 4]]);
        tokio::join!(one.shutdown(), three.shutdown());
        data_types::check(&four).await?;
        tokio::join!(two.shutdown(), four.shutdown());
        Ok(())
    })
    .await
}

/// All nodes are restored from their backups. Nodes 2 and 3 have run, and node 1 has not.
#[tokio::test(start_paused = true)]
async fn a_released_node_refuses_updates_until_it_has_merged_each_restored_member() -> Result {
    crate::since("f2b00856", async |data| {
        let directory = data.join("unmerged");
        let run = Run::new(&directory, 2);
        let (two, three) = tokio::try_join!(run.start(2, Start::Join), run.start(3, Start::Join))?;
        tokio::try_join!(two.ready(), three.ready())?;
        data_types::check(&three).await?;
        assert_eq!(three.progress().unmerged, [NodeId::new(1)]);
        let refusal = three.counter("views")?.increment("key-0", 1).await;
        assert_eq!(refusal, Err(StoreError::from(Error::Refused(Refusal::Restored))));

        let one = run.start(1, Start::Found).await?;
        one.ready().await?;
        while [&one, &two, &three].iter().any(|store| !store.progress().unmerged.is_empty()) {
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
        data_types::check(&one).await?;
        data_types::check_updates(&three).await?;
        tokio::join!(one.shutdown(), two.shutdown(), three.shutdown());
        Ok(())
    })
    .await
}
