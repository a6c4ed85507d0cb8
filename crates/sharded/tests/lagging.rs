//! A node that is behind the metadata, but in touch with its ranges.

use quorate_sharded::partition::Step;
use quorate_sharded::{Config, Handle};
use tokio::time::{sleep, timeout};

use crate::cluster::{ShardedCluster, scan};
use crate::store::ms;

fn trusting(config: &mut Config) {
    (config.down_after, config.dead_after) = (ms(600_000), ms(600_000));
    let seed = config.raft.seed.as_mut().unwrap();
    seed.autopilot = seed.autopilot.take().map(|it| it.with_remove_after(ms(600_000)));
    // A move that waits for the lagging node must not hold up the others.
    (config.executor.concurrency_max, config.executor.concurrency_per_node_max) = (8, 8);
}

/// Cuts the link between one of three nodes and the coordinator. Returns those two.
async fn cut_off_from_coordinator(cluster: &ShardedCluster) -> (u64, u64) {
    for (node, other) in [(1, 2), (1, 3), (2, 1)] {
        cluster.network.cut(node.into(), other.into());
        sleep(ms(1000)).await;
        if cluster.servers[&node].status().is_stale {
            return (node, other);
        }
        cluster.network.heal_all();
        sleep(ms(1000)).await;
    }
    panic!("no cut has left a node behind");
}

#[tokio::test(start_paused = true)]
async fn a_range_that_leaves_a_lagging_node_and_returns_gives_its_old_replica_no_vote() {
    let mut cluster = ShardedCluster::new(3, trusting).await;
    cluster.split(4).await;
    sleep(ms(2000)).await;
    let expected = scan(&cluster.client).await;
    let (lagging, coordinator) = cut_off_from_coordinator(&cluster).await;
    let (client, stored) = (cluster.servers[&coordinator].client(), cluster.log(lagging).groups());
    let held = |cluster: &ShardedCluster| {
        let ranges = cluster.servers[&coordinator].status().ranges;
        ranges.iter().filter(|it| it.partition.replicas().contains(&lagging.into())).count()
    };

    // A fourth node takes one of its replicas, and a drain sends that back.
    cluster.start(4).await;
    sleep(ms(8000)).await;
    assert_eq!(held(&cluster), 3);
    drop(timeout(ms(8000), client.drain(4)).await);
    assert_eq!(cluster.log(lagging).groups(), stored);
    assert_eq!(held(&cluster), 3, "the replica that is about to be deleted has got a vote");
    let steps = cluster.servers[&coordinator].status().steps;
    assert!(matches!(steps[..], [Step::AddReplica { node, .. }] if node.get() == lagging), "{steps:?}");

    cluster.network.heal_all();
    client.drain(4).await.unwrap();
    assert!(stored.iter().any(|group| !cluster.log(lagging).groups().contains(group)));
    cluster.kill(4).await;
    cluster.kill(6 - lagging - coordinator).await;
    assert_eq!(scan(&client).await, expected);
}
