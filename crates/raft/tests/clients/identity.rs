//! Which cluster a client stays with.

use std::collections::BTreeMap;

use quorate_raft::Config;
use quorate_raft::client::ClientError;
use quorate_raft::recovery::force_recover;
use quorate_raft::storage::Memory;
use tokio::time::{sleep, timeout};

use super::{Arc, Client, Counter, CounterService, SECOND};

/// Returns the previous disks.
async fn replace(
    cluster: &mut CounterService,
    disks: BTreeMap<u64, Memory>,
    size: u64,
) -> BTreeMap<u64, Memory> {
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
    let mut cluster = CounterService::formed(|_, server| server.admin = true).await;
    let client = cluster.client(100);
    client.propose(5u64).await.unwrap();
    let own = replace(&mut cluster, BTreeMap::new(), 3).await;
    let (before, admin) = (cluster.node(1).status().last, client.admin());
    let transfer = admin.transfer_leadership(cluster.leader().await % 3 + 1);
    for error in [client.propose(1u64).await.err(), client.query(0).await.err(), transfer.await.err()] {
        assert!(
            matches!(&error, Some(ClientError::Refused(why)) if why.contains("another cluster")),
            "{error:?}"
        );
    }
    assert_eq!(cluster.node(1).status().last, before);
    replace(&mut cluster, own, 3).await;
    assert_eq!(client.propose(1u64).await, Ok(6));
}

#[tokio::test(start_paused = true)]
async fn a_client_follows_each_restore_of_an_old_backup_or_a_new_one() {
    let mut cluster = CounterService::formed(|_, _| {}).await;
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
    let mut cluster = CounterService::formed(|_, _| {}).await;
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

#[tokio::test(start_paused = true)]
async fn a_client_stays_with_its_running_cluster_beside_a_restored_copy() {
    for id in 1..=3 {
        let mut cluster = CounterService::formed(|_, _| {}).await;
        let client = cluster.client(100);
        cluster.node(id).transfer_leadership(id).await.unwrap();
        client.propose(5u64).await.unwrap();
        sleep(5 * SECOND).await;
        let disk = Memory::new(9);
        cluster.node(id).backup().await.unwrap().restore(disk.clone(), id).unwrap();
        cluster.crash(id);
        sleep(5 * SECOND).await;
        // The copy has the leader's ID and address, but no member reaches it.
        (1..=3).filter(|other| *other != id).for_each(|other| cluster.network.cut(id.into(), other.into()));
        cluster.configure = |config, _| *config = Config::new(config.node);
        cluster.disks.insert(id, disk);
        cluster.start(id).await;
        cluster.node(id).propose(100u64).await.unwrap();
        // For a while, the copy is all that the client reaches.
        (1..=3).filter(|other| *other != id).for_each(|other| cluster.network.cut(100.into(), other.into()));
        assert!(timeout(SECOND / 2, client.query(0)).await.is_err());
        sleep(60 * SECOND).await;
        let mend = async {
            sleep(SECOND).await;
            (1..=3).for_each(|other| cluster.network.heal(100.into(), other.into()));
        };
        assert_eq!(tokio::join!(client.propose(1u64), mend).0, Ok(6));
    }
}

#[tokio::test(start_paused = true)]
async fn a_mistaken_recovery_keeps_no_client_from_the_working_cluster() {
    let mut cluster = CounterService::formed(|_, server| server.admin = true).await;
    let old = cluster.client(100);
    old.propose(5u64).await.unwrap();
    cluster.node(1).snapshot().await.unwrap();
    cluster.crash(1);
    sleep(5 * SECOND).await;
    force_recover(cluster.disks[&1].clone(), 1).unwrap();
    [2, 3].into_iter().for_each(|other| cluster.network.cut(1.into(), other.into()));
    cluster.start(1).await;
    // Its ID makes it start at node 1.
    let new = cluster.client(102);
    for client in [&old, &new] {
        let _ = timeout(SECOND / 10, client.admin().health()).await;
    }
    cluster.network.heal_all();
    cluster.node(1).stopped().await;
    assert_eq!((old.propose(1u64).await, new.propose(1u64).await), (Ok(6), Ok(7)));
}

#[tokio::test(start_paused = true)]
async fn a_client_or_server_of_version_1_is_told_to_upgrade() {
    use quorate_raft::client::CLIENT_PROTOCOL;
    use quorate_transport::{Message, Transport};

    let mut cluster = CounterService::formed(|_, _| {}).await;
    let old = Arc::new(cluster.network.join(9.into()));
    let refusal = old.call(1.into(), Message::new(CLIENT_PROTOCOL, vec![1, 0])).await.unwrap_err();
    assert!(refusal.to_string().contains("upgrade it to 0.1.5"), "{refusal}");

    let on_call = |_, _| Err::<std::future::Pending<_>, _>("unknown version");
    let _server =
        quorate_driver::network::Network::serve_clients(old, CLIENT_PROTOCOL, |_, _| Ok(()), on_call);
    let client = Client::<Counter>::connect(cluster.join(100), "memory:9").unwrap();
    let refusal = client.propose(1u64).await.unwrap_err();
    assert!(refusal.to_string().contains("upgrade it to 0.1.5 first"), "{refusal}");
}
