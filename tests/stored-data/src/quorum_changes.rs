//! The leaderless store's metadata from membership changes, in a named cluster: a lost key, and a join that
//! is pending.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use quorate_clocks::source::ManualSource;
use quorate_core::Time;
use quorate_quorum::{Config, Keyspace, Seed, Store};
use quorate_storage::{Key, KeyspaceId, Redb};
use quorate_transport::MemoryNetwork;

use crate::{CLUSTER_NAME, Result, named_network};

const LOCKS: KeyspaceId = KeyspaceId::new(1);

/// The files of a store that forms with nodes 1 and 2.
struct Files<'a> {
    data: &'a Path,
    name: &'static str,
}

impl Files<'_> {
    fn path(&self, id: u64) -> PathBuf {
        self.data.join(format!("{}-{id}.redb", self.name))
    }

    async fn start(&self, network: &MemoryNetwork, id: u64) -> Result<Store> {
        let mut config = Config::for_node(id).keyspace(LOCKS, Keyspace::CONSENSUS);
        config.view.replicas = 2;
        let builder = Store::builder(Arc::new(network.join(id.into())), Redb::open(self.path(id))?, config);
        let wall = ManualSource::new(Time::from_millis(1_750_000_000_000));
        Ok(builder.wall(wall).seed(Seed::new("memory:1,memory:2", 2)).start().await?)
    }
}

#[tokio::test(start_paused = true)]
async fn a_released_store_names_its_lost_key_and_refuses_another_cluster_name() -> Result {
    crate::since("045c3594", async |data| {
        let files = Files { data, name: "lost-key" };
        let refusal = files.start(&named_network("other")?, 1).await.err().ok_or("the node has started")?;
        assert!(refusal.to_string().contains("another name"), "{refusal}");

        let one = files.start(&named_network(CLUSTER_NAME)?, 1).await?;
        assert_eq!(one.remove_node(2).await?.lost_keys, [Key::new(LOCKS, "corrupt")]);
        assert_eq!(one.consensus(LOCKS)?.get("intact").await?, Some("held".into()));
        assert_eq!(one.consensus(LOCKS)?.get("corrupt").await?, Some("rewritten".into()));
        one.shutdown().await;
        Ok(())
    })
    .await
}

#[tokio::test(start_paused = true)]
async fn a_released_node_resumes_its_pending_join() -> Result {
    crate::since("045c3594", async |data| {
        let files = Files { data, name: "pending-join" };
        let network = named_network(CLUSTER_NAME)?;
        let (one, two, three) =
            tokio::try_join!(files.start(&network, 1), files.start(&network, 2), files.start(&network, 3))?;
        three.ready().await?;
        assert!(three.view().is_member(3.into()));
        assert_eq!(three.consensus(LOCKS)?.get("intact").await?, Some("held".into()));
        tokio::join!(one.shutdown(), two.shutdown(), three.shutdown());
        Ok(())
    })
    .await
}
