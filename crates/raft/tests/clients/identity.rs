//! Which cluster a client stays with.

use std::collections::BTreeMap;

use quorate_raft::client::ClientError;
use quorate_raft::{Config, Memory};

use super::Cluster;

/// Returns the previous disks.
async fn replace(cluster: &mut Cluster, disks: BTreeMap<u64, Memory>, size: u64) -> BTreeMap<u64, Memory> {
    (1..=3).for_each(|id| cluster.crash(id));
    let previous = std::mem::replace(&mut cluster.disks, disks);
    for id in 1..=size {
        cluster.start(id).await;
    }
    cluster.leader().await;
    previous
}

#[tokio::test(start_paused = true)]
async fn another_cluster_at_the_same_addresses_gets_no_call() {
    let mut cluster = Cluster::formed(|_, server| server.admin = true).await;
    let client = cluster.client(100);
    client.propose(5u64).await.unwrap();
    let own = replace(&mut cluster, BTreeMap::new(), 3).await;
    let (before, admin) = (cluster.node(1).status().last, client.admin());
    let transfer = admin.transfer_leadership(cluster.leader().await % 3 + 1);
    for error in [client.propose(1u64).await.err(), client.query(0).await.err(), transfer.await.err()] {
        assert!(
            matches!(&error, Some(ClientError::Unavailable(why)) if why.contains("another cluster")),
            "{error:?}"
        );
    }
    assert_eq!(cluster.node(1).status().last, before);
    replace(&mut cluster, own, 3).await;
    assert_eq!(client.propose(1u64).await, Ok(6));
}

#[tokio::test(start_paused = true)]
async fn a_client_follows_each_restore_of_an_old_backup_or_a_new_one() {
    let mut cluster = Cluster::formed(|_, _| {}).await;
    let client = cluster.client(100);
    client.propose(5u64).await.unwrap();
    let first = cluster.node(1).backup().await.unwrap();
    cluster.configure = |config, _| *config = Config::new(1);
    for total in (6..18).chain([6]) {
        let (backup, disk) = (
            if total == 6 { first.clone() } else { cluster.node(1).backup().await.unwrap() },
            Memory::new(9),
        );
        backup.restore(disk.clone(), 1).unwrap();
        replace(&mut cluster, [(1, disk)].into(), 1).await;
        assert_eq!(client.propose(1u64).await, Ok(total));
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_does_not_return_to_a_cluster_that_was_replaced() {
    let mut cluster = Cluster::formed(|_, _| {}).await;
    let (client, mut replaced) = (cluster.client(100), Vec::new());
    client.propose(1u64).await.unwrap();
    cluster.configure = |config, _| *config = Config::new(config.node);
    for total in [2, 3] {
        let disk = Memory::new(9);
        cluster.node(1).backup().await.unwrap().restore(disk.clone(), 1).unwrap();
        replaced.push(replace(&mut cluster, [(1, disk)].into(), 1).await);
        assert_eq!(client.propose(1u64).await, Ok(total));
    }
    for (disks, size) in replaced.into_iter().zip([3, 1]) {
        replace(&mut cluster, disks, size).await;
        assert!(client.query(0).await.unwrap_err().to_string().contains("another cluster"));
    }
}
