//! Servers as a `quorate::Cluster` runs them. The tests of the `quorate` crate have the operator's tasks.

use quorate_sharded::Config;
use quorate_sharded::internal::Managed;
use tokio::time::sleep;

use crate::cluster::ShardedCluster;
use crate::store::ms;

/// A plain server declares the metadata version of release 0.1.4, and records no size.
#[tokio::test(start_paused = true)]
async fn a_cluster_can_go_back_to_an_earlier_release_until_it_is_resized() {
    let plain = |config: &mut Config| config.replicas = 1;
    let mut cluster = ShardedCluster::new(1, plain).await;
    for adjust in [follow_size::<1>, plain] {
        cluster.adjust = adjust;
        cluster.kill(1).await;
        cluster.start(1).await;
        sleep(ms(2000)).await;
        cluster.ready().await;
    }

    cluster.adjust = follow_size::<3>;
    cluster.start(2).await;
    cluster.start(3).await;
    cluster.ready().await;
    sleep(ms(2000)).await;
    cluster.until(|status| status.ranges[0].partition.replicas().len() == 1).await;

    cluster.kill(1).await;
    cluster.start(1).await;
    cluster.until(|status| status.ranges[0].partition.replicas().len() == 3).await;
}

/// The version that a resize needs cannot be committed once the node has stopped.
#[tokio::test(start_paused = true)]
async fn a_cluster_of_an_earlier_release_shrinks_after_its_upgrade() {
    let mut cluster = ShardedCluster::new(3, |_| {}).await;
    cluster.adjust = |config| {
        follow_size::<1>(config);
        // It must not be the silent node's removal that lets the commit through.
        let autopilot = config.raft.seed.as_mut().unwrap().autopilot.as_mut().unwrap();
        autopilot.remove_after = ms(600_000);
    };
    for node in 1..=3 {
        cluster.kill(node).await;
        cluster.start(node).await;
        cluster.ready().await;
    }
    sleep(ms(1000)).await;
    cluster.kill(3).await;
    cluster.servers[&1].managed().remove_member(3.into()).await.unwrap();
    cluster.until(|status| status.ranges[0].partition.replicas().len() == 2).await;
}

#[tokio::test(start_paused = true)]
async fn the_next_node_may_stop_as_soon_as_a_removal_has_returned() {
    for is_permanent in [false, true] {
        let mut cluster = ShardedCluster::new(3, follow_size::<3>).await;
        cluster.kill(3).await;
        let managed = cluster.servers[&1].managed();
        let remove =
            || if is_permanent { managed.drain_member(3.into()) } else { managed.remove_member(3.into()) };
        remove().await.expect_err("two nodes are too few");

        cluster.start(4).await;
        cluster.ready().await;
        remove().await.unwrap();
        cluster.kill(2).await;
        cluster.until(|status| status.ranges[0].partition.replicas().contains(&4.into())).await;
    }
}

fn follow_size<const SIZE: usize>(config: &mut Config) {
    config.managed = Some(Managed::FollowsSize);
    config.replicas = SIZE;
    config.raft.seed.as_mut().unwrap().size = SIZE;
}
