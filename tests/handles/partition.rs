//! The executor and the configs of partitioning.

use std::sync::Mutex;

use quorate_driver::handle::Stop;
use quorate_partition::executor::{self, Cluster, Executor};
use quorate_partition::planner::{Node, Planner};
use quorate_partition::{BoxError, Catalog, Command, NodeId, Partition, PartitionMap, hot_spots, router};
use serde_json::json;

use super::configs;
use super::contract::{check, check_lag, check_stop};
use super::recorder::with_metrics;

#[tokio::test(start_paused = true)]
async fn executor() {
    with_metrics("partition", async {
        let cluster = DryRun(Mutex::new(Catalog::new(PartitionMap::ranges([1]).unwrap())));
        let executor = Executor::new(cluster, executor::Config::default()).unwrap().start();
        let move_the_partition = async || {
            let map = executor.cluster().load().await.unwrap().map().clone();
            let owner = map.lookup(b"").replicas()[0].get();
            let plan = Planner::new(1).nodes([Node::new(owner).drain(), Node::new(3 - owner)]).plan(&map);
            executor.submit(&plan.unwrap()).await.unwrap();
            let mut changes = quorate_partition::Handle::watch(&executor);
            while !changes.next().await.unwrap().is_idle {}
        };
        check_lag(&executor, move_the_partition).await;
        check(&executor, move_the_partition).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_panic_in_the_cluster_stops_the_executor() {
    let map = PartitionMap::ranges([1]).unwrap();
    let plan = Planner::new(1).nodes([Node::new(1).drain(), Node::new(PANICS)]).plan(&map).unwrap();
    let cluster = DryRun(Mutex::new(Catalog::new(map)));
    let executor = Executor::new(cluster, executor::Config::default()).unwrap().start();
    let reason = check_stop(&executor, async || executor.submit(&plan).await.unwrap()).await;
    assert!(matches!(reason, Stop::Panic(_)), "{reason:?}");
}

#[test]
fn config() {
    configs::check::<executor::Config>(json!({ "step_timeout": "1m" }), "concurrency_max", json!(0));
    configs::check::<router::Config>(json!({}), "backoff_max", json!("1ms"));
    configs::check::<hot_spots::Config>(json!({ "window": "250ms" }), "samples", json!(1));
}

/// The node on which `DryRun` cannot add a replica.
const PANICS: u64 = 9;

/// Has no data to move.
struct DryRun(Mutex<Catalog>);

impl Cluster for DryRun {
    async fn load(&self) -> Result<Catalog, BoxError> {
        Ok(self.0.lock().unwrap().clone())
    }

    async fn commit(&self, command: &Command) -> Result<bool, BoxError> {
        Ok(self.0.lock().unwrap().apply(command).is_ok())
    }

    async fn add_replica(&self, _: &Partition, node: NodeId) -> Result<(), BoxError> {
        assert_ne!(node.get(), PANICS, "injected");
        Ok(())
    }

    async fn remove_replica(&self, _: &Partition, _: NodeId) -> Result<(), BoxError> {
        Ok(())
    }

    async fn split(&self, _: &Partition, _: &Partition) -> Result<(), BoxError> {
        Ok(())
    }

    async fn merge(&self, _: &Partition, _: &Partition) -> Result<(), BoxError> {
        Ok(())
    }
}
