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

fn follow_size<const SIZE: usize>(config: &mut Config) {
    config.managed = Some(Managed::FollowsSize);
    config.replicas = SIZE;
    config.raft.seed.as_mut().unwrap().size = SIZE;
}
