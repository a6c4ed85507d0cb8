//! Ranges and metadata that have lost their majority.

use futures_util::future::join_all;
use quorate_sharded::partition::Step;
use quorate_sharded::recovery::{RecoveryError, RejoinError};
use quorate_sharded::{Config, Error, Handle, NodeId, Server, Status, raft, recovery};
use tokio::time::{sleep, timeout};

use crate::cluster::{ShardedCluster, scan};
use crate::store::{Command, Newer, NewerCommand, config, ms};

fn administered(config: &mut Config) {
    config.remote_admin = true;
}

pub(crate) fn patient(config: &mut Config) {
    (config.remote_admin, config.dead_after) = (true, ms(600_000));
}

/// Five ranges on five voters of the metadata group.
async fn five() -> (ShardedCluster, Status) {
    let cluster = ShardedCluster::new(5, administered).await;
    cluster.split(5).await;
    cluster.until(|status| status.nodes.iter().all(|node| node.replicas == 3)).await;
    sleep(ms(3000)).await;
    let status = cluster.client.status().await.unwrap();
    (cluster, status)
}

fn nodes(status: &Status, range: usize) -> [u64; 3] {
    <[NodeId; 3]>::try_from(status.ranges[range].partition.replicas()).unwrap().map(NodeId::get)
}

/// Waits until each range has three replicas that vote.
pub(crate) async fn until_repaired(cluster: &ShardedCluster) {
    let is_live = |node: &NodeId| cluster.servers.contains_key(&node.get());
    let client = cluster.servers.values().next().unwrap().client();
    let repaired = async {
        while !client.status().await.is_ok_and(|status| {
            status.is_idle && status.ranges.iter().all(|it| it.partition.replicas().iter().all(is_live))
        }) {
            sleep(ms(300)).await;
        }
    };
    timeout(ms(60_000), repaired).await.unwrap();
    sleep(ms(2000)).await;
    cluster.ready().await;
    assert_eq!(client.status().await.unwrap().fault_tolerance, 1);
}

#[tokio::test(start_paused = true)]
async fn a_range_is_recovered_from_its_last_copy_and_a_returning_node_gives_its_own_up() {
    let (mut cluster, status) = five().await;
    let ([first, second, last], range) = (nodes(&status, 2), status.ranges[2].partition.id());
    cluster.client.propose("02", Command::Append(1)).await.unwrap();
    cluster.client.recover_range(range).await.unwrap();
    sleep(ms(500)).await;
    cluster.kill(first).await;
    cluster.kill(second).await;
    let client = cluster.servers[&last].client();
    for range in &status.ranges {
        client.recover_range(range.partition.id()).await.unwrap();
    }
    assert_eq!(client.propose("02", Command::Append(2)).await, Ok(2));
    until_repaired(&cluster).await;
    cluster.start(first).await;
    cluster.start(second).await;
    until_repaired(&cluster).await;
    cluster.kill(last).await;
    let slots = scan(&cluster.servers[&first].client()).await;
    assert_eq!((slots.len(), &slots["02"].history[..]), (5, &[1, 2][..]));
}

#[tokio::test(start_paused = true)]
async fn a_range_is_recovered_although_its_idle_leader_has_not_noticed_the_loss() {
    let sleepy = |config: &mut Config| {
        patient(config);
        config.raft.sleep_after = Some(ms(80));
    };
    let mut cluster = ShardedCluster::new(5, sleepy).await;
    sleep(ms(5000)).await;
    let range = cluster.until(|_| true).await.ranges.remove(0);
    let leader = range.leader.unwrap();
    for node in range.partition.replicas().iter().filter(|node| **node != leader) {
        cluster.kill(node.get()).await;
    }
    let server = &cluster.servers[&leader.get()];
    let mut statuses = server.watch();
    while statuses.next().await.unwrap().ranges[0].has_majority {}
    server.client().recover_range(range.partition.id()).await.unwrap();
    assert_eq!(server.client().propose("key", Command::Append(1)).await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn a_range_without_a_copy_starts_empty_only_if_it_is_abandoned() {
    let (mut cluster, status) = five().await;
    let ([first, second, last], range) = (nodes(&status, 0), status.ranges[0].partition.id());
    // One at a time, so that the metadata group survives, but too far from each other to repair the range.
    cluster.kill(first).await;
    cluster.wipe(second).await;
    sleep(ms(2500)).await;
    cluster.wipe(last).await;
    let client = cluster.servers[&last].client();
    assert!(
        matches!(client.recover_range(range).await, Err(Error::Rejected(cause)) if cause.contains("no node"))
    );
    for range in &status.ranges {
        client.abandon_range(range.partition.id()).await.unwrap();
    }
    assert_eq!(client.propose("0", Command::Append(1)).await, Ok(1));
    assert!(!scan(&client).await.contains_key("00"));
    until_repaired(&cluster).await;
}

/// The holders of the only range run the newer program, so that no replica moves. The last misses a split.
/// The others die once they have begun to split the new range, if `splits_again` is set.
async fn missed_split(splits_again: bool) -> (ShardedCluster, Server<Newer>) {
    let slow = |config: &mut Config| {
        patient(config);
        config.down_after = ms(5000);
    };
    let (mut cluster, mut holders) = (ShardedCluster::new(5, slow).await, Vec::new());
    sleep(ms(4000)).await;
    let ids = nodes(&cluster.until(|status| status.fault_tolerance == 1).await, 0);
    for node in ids {
        cluster.kill(node).await;
        holders.push(cluster.start_as::<Newer>(node, slow).await.0);
        sleep(ms(3000)).await;
    }
    for key in ["a", "y", "z"] {
        cluster.client.propose(key, Command::Append(1)).await.unwrap();
    }
    cluster.set_faults(|faults| faults.delay = ms(20));
    let until = async |server: &Server<Newer>, holds: fn(&Status) -> bool| {
        let mut statuses = server.watch();
        timeout(ms(15_000), async { while !holds(&statuses.next().await.unwrap()) {} }).await.unwrap();
    };
    let splits = |status: &Status| matches!(status.steps[..], [Step::Split { .. }]);
    for key in ["a", "y"] {
        cluster.client.propose(key, Command::Resize(400)).await.unwrap();
    }
    // It has reserved its store for the new range, and then hears no more.
    until(&holders[2], splits).await;
    sleep(ms(140)).await;
    ids[..2].iter().for_each(|node| cluster.network.cut((*node).into(), ids[2].into()));
    until(&holders[0], |status| status.ranges.len() == 2).await;
    sleep(ms(100)).await;
    if splits_again {
        holders[0].client().propose("z", NewerCommand::Resize(400)).await.unwrap();
        until(&holders[0], splits).await;
    }
    ids[..2].iter().for_each(|node| cluster.network.crash((*node).into()));
    let survivor = holders.remove(2);
    drop(holders);
    sleep(ms(12_000)).await;
    (cluster, survivor)
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_has_missed_a_split_recovers_both_ranges() {
    for splits_again in [false, true] {
        let (cluster, _survivor) = missed_split(splits_again).await;
        let client = cluster.servers.values().next().unwrap().client();
        let ranges = client.status().await.unwrap().ranges;
        let [left, right] = [0, 1].map(|index| ranges[index].partition.id());
        assert!(matches!(client.recover_range(right).await, Err(Error::Rejected(_))));
        client.recover_range(left).await.unwrap();
        assert_eq!(Vec::from_iter(client.query("a", ()).await.unwrap().0.into_keys()), ["a"]);
        sleep(ms(3000)).await;
        client.recover_range(right).await.unwrap();
        assert_eq!(Vec::from_iter(scan(&client).await.into_values().map(|slot| slot.history)), [[1]; 3]);
    }
}

#[tokio::test(start_paused = true)]
async fn all_ranges_serve_after_two_of_three_disks_are_lost() {
    for is_raft_used in [false, true] {
        let mut cluster = ShardedCluster::new(3, |_| {}).await;
        cluster.split(4).await;
        sleep(ms(500)).await;
        let (expected, config) = (scan(&cluster.client).await, config(2, 3));
        for node in 1..=3 {
            cluster.kill(node).await;
        }
        let log = cluster.log(2);
        if is_raft_used {
            log.groups()
                .into_iter()
                .for_each(|group| _ = raft::recovery::force_recover(log.group(group), 2).unwrap());
        } else {
            recovery::force_recover(&config, &log).unwrap();
        }
        drop(log);
        cluster.start(2).await;
        cluster.ready().await;
        assert_eq!(scan(&cluster.servers[&2].client()).await, expected);
        cluster.wipe(1).await;
        cluster.wipe(3).await;
        until_repaired(&cluster).await;
        cluster.kill(2).await;
        assert_eq!(scan(&cluster.client).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn the_other_survivors_keep_their_ranges_when_the_metadata_is_recovered() {
    let (mut cluster, status) = five().await;
    let expected = scan(&cluster.client).await;
    let covers =
        |pair: &[u64; 2]| (0..5).all(|range| pair.iter().any(|node| nodes(&status, range).contains(node)));
    let [chosen, other] = (1..=5).flat_map(|one| (1..one).map(move |two| [one, two])).find(covers).unwrap();
    (1..=5).for_each(|node| cluster.network.crash(node.into()));
    for node in 1..=5 {
        cluster.kill(node).await;
    }
    let last = recovery::force_recover(&config(chosen, 5), &cluster.log(chosen)).unwrap();
    assert!(recovery::rejoin(&config(chosen, 5), &cluster.log(other), last).is_err());
    for _ in 0..2 {
        recovery::rejoin(&config(other, 5), &cluster.log(other), last).unwrap();
    }
    cluster.start(other).await;
    cluster.start(chosen).await;
    cluster.ready().await;
    assert_eq!(scan(&cluster.servers[&other].client()).await, expected);
    cluster.start(6).await;
    until_repaired(&cluster).await;
}

/// Stops all nodes, and recovers the metadata from the first of the survivors.
async fn recover_metadata(cluster: &mut ShardedCluster, survivors: &[u64]) {
    let running = Vec::from_iter(cluster.servers.keys().copied());
    running.iter().for_each(|node| cluster.network.crash((*node).into()));
    for node in running {
        cluster.kill(node).await;
    }
    recovery::force_recover(&config(survivors[0], 3), &cluster.log(survivors[0])).unwrap();
    for &node in &survivors[1..] {
        recovery::force_rejoin(&config(node, 3), &cluster.log(node)).unwrap();
        cluster.start(node).await;
    }
    cluster.start(survivors[0]).await;
    cluster.ready().await;
}

#[tokio::test(start_paused = true)]
async fn a_second_recovery_prefers_the_recovered_group_to_a_spare_of_a_higher_term() {
    let mut cluster = ShardedCluster::new(3, patient).await;
    cluster.client.propose("key", Command::Append(1)).await.unwrap();
    sleep(ms(3000)).await;
    cluster.kill(3).await;
    for node in [1, 2].repeat(4) {
        cluster.kill(node).await;
        cluster.start(node).await;
        sleep(ms(2000)).await;
        scan(&cluster.client).await;
    }
    recover_metadata(&mut cluster, &[3]).await;
    recovery::force_rejoin(&config(1, 3), &cluster.log(1)).unwrap();
    cluster.start(1).await;
    sleep(ms(5000)).await;
    cluster.servers[&1].client().propose("key", Command::Append(2)).await.unwrap();
    sleep(ms(1000)).await;
    recover_metadata(&mut cluster, &[1, 2]).await;
    assert_eq!(scan(&cluster.servers[&1].client()).await["key"].history, [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn the_metadata_is_recovered_during_a_merge() {
    for wait in [150, 330, 500] {
        let mut cluster = ShardedCluster::new(3, patient).await;
        cluster.split(2).await;
        sleep(ms(2000)).await;
        cluster.set_faults(|faults| faults.delay = ms(20));
        let mut statuses = cluster.servers[&1].watch();
        for key in ["00", "01"] {
            cluster.client.propose(key, Command::Resize(1)).await.unwrap();
        }
        while !matches!(statuses.next().await.unwrap().steps[..], [Step::Merge { .. }]) {}
        sleep(ms(wait)).await;
        recover_metadata(&mut cluster, &[1]).await;
        assert_eq!(scan(&cluster.servers[&1].client()).await.len(), 2);
    }
}

#[tokio::test(start_paused = true)]
async fn a_recovery_from_a_canary_commits_no_version() {
    let mut cluster = ShardedCluster::new(5, patient).await;
    sleep(ms(3000)).await;
    let status = cluster.until(|_| true).await;
    let [first, second, last] = nodes(&status, 0);
    cluster.client.propose("key", Command::Append(1)).await.unwrap();
    cluster.kill(last).await;
    let canary = cluster.start_as::<Newer>(last, patient).await.0;
    canary.ready().await.unwrap();
    cluster.kill(first).await;
    cluster.wipe(second).await;
    cluster.wipe(first).await;
    sleep(ms(5000)).await;
    canary.client().recover_range(status.ranges[0].partition.id()).await.unwrap();
    sleep(ms(5000)).await;
    assert_eq!(canary.status().fault_tolerance, 1);
    assert_eq!(scan(&cluster.servers[&first].client()).await["key"].version, 0);
}

#[tokio::test(start_paused = true)]
async fn survivors_outside_the_seed_find_each_other() {
    let mut cluster = ShardedCluster::new(3, administered).await;
    cluster.start(4).await;
    cluster.start(5).await;
    cluster.split(5).await;
    let status = cluster.until(|status| status.nodes.iter().all(|node| node.replicas == 3)).await;
    let has_both = |range: &usize| [4, 5].iter().all(|node| nodes(&status, *range).contains(node));
    let key = format!("{:02}", (0..5).find(has_both).unwrap());
    sleep(ms(3000)).await;
    cluster.network.isolate(5.into());
    while cluster.client.propose(&key, Command::Resize(300)).await.is_err() {}
    for node in 1..=5 {
        cluster.kill(node).await;
    }
    cluster.network.heal_all();
    recovery::force_recover(&config(5, 3), &cluster.log(5)).unwrap();
    assert!(matches!(recovery::force_rejoin(&config(5, 3), &cluster.log(5)), Err(RecoveryError::OnlyCopy)));
    recovery::force_rejoin(&config(4, 3), &cluster.log(4)).unwrap();
    cluster.start(4).await;
    cluster.start(5).await;
    cluster.ready().await;
    assert_eq!(cluster.servers[&5].client().query(&key, ()).await.unwrap().0[&key].bytes, 300);
}

#[tokio::test(start_paused = true)]
async fn a_node_keeps_the_ranges_that_the_recovered_metadata_lacks() {
    let mut cluster = ShardedCluster::new(3, |_| {}).await;
    cluster.start(4).await;
    sleep(ms(5000)).await;
    cluster.kill(4).await;
    cluster.split(3).await;
    for node in 1..=3 {
        cluster.kill(node).await;
    }
    let last = recovery::force_recover(&config(4, 3), &cluster.log(4)).unwrap();
    for _ in 0..2 {
        assert_eq!(recovery::force_recover(&config(4, 3), &cluster.log(4)).unwrap(), last);
    }
    let refused = recovery::rejoin(&config(1, 3), &cluster.log(1), last);
    assert!(matches!(refused, Err(RejoinError::LaterCopy { .. })), "{refused:?}");
    recovery::force_rejoin(&config(1, 3), &cluster.log(1)).unwrap();
    let groups = cluster.log(1).groups();
    cluster.start(1).await;
    cluster.start(4).await;
    let stop = timeout(ms(30_000), cluster.servers[&1].stopped()).await.unwrap();
    assert!(stop.to_string().contains("metadata lacks"), "{stop}");
    assert!(groups.iter().all(|group| cluster.log(1).groups().contains(group)));
}

#[tokio::test(start_paused = true)]
async fn a_node_keeps_its_ranges_in_another_cluster_with_its_name_and_ids() {
    let mut own = ShardedCluster::new(3, |_| {}).await;
    own.split(2).await;
    own.kill(3).await;
    recovery::force_rejoin(&config(3, 3), &own.log(3)).unwrap();
    let mut other = ShardedCluster::stopped(3, |_| {});
    // As with real processes, the incarnations differ.
    drop(other.network.join(1.into()));
    other.start_all().await;
    other.ready().await;
    other.split(2).await;
    other.client.propose("01", Command::Resize(1)).await.unwrap();
    other.client.propose("00", Command::Resize(1)).await.unwrap();
    other.until(|status| status.ranges.len() == 1).await;
    other.kill(3).await;
    other.logs.insert(3, own.log(3));
    let groups = own.log(3).groups();
    other.start(3).await;
    let stop = timeout(ms(30_000), other.servers[&3].stopped()).await.unwrap();
    assert!(stop.to_string().contains("check the seed"), "{stop}");
    assert!(groups.iter().all(|group| own.log(3).groups().contains(group)));
}

#[tokio::test(start_paused = true)]
async fn metadata_from_the_middle_of_a_recovery_does_not_repeat_it() {
    for has_served in [true, false] {
        let mut cluster = ShardedCluster::new(5, patient).await;
        sleep(ms(3000)).await;
        let status = cluster.until(|_| true).await;
        let (own @ [first, second, last], range) = (nodes(&status, 0), status.ranges[0].partition.id());
        let witness = (1..=5).find(|node| !own.contains(node)).unwrap();
        cluster.client.propose("key", Command::Append(1)).await.unwrap();
        sleep(ms(500)).await;
        cluster.kill(first).await;
        if has_served {
            cluster.wipe(second).await;
            cluster.wipe(first).await;
        } else {
            cluster.kill(second).await;
        }
        sleep(ms(5000)).await;
        cluster.set_faults(|faults| faults.delay = ms(20));
        let (client, mut statuses) = (cluster.servers[&last].client(), cluster.servers[&witness].watch());
        let recovering = tokio::spawn(async move { client.recover_range(range).await });
        while !statuses.next().await.unwrap().ranges[0].has_majority {}
        cluster.kill(witness).await;
        let mut history = vec![1];
        if has_served {
            recovering.await.unwrap().unwrap();
            sleep(ms(5000)).await;
            cluster.kill(last).await;
            while cluster.servers[&first].client().query("key", ()).await.is_err() {}
            cluster.servers[&first].client().propose("key", Command::Append(2)).await.unwrap();
            history.push(2);
        }
        let survivors = if has_served { vec![witness, last, first, second] } else { vec![witness, last] };
        recover_metadata(&mut cluster, &survivors).await;
        assert_eq!(scan(&cluster.servers[&last].client()).await["key"].history, history);
    }
}

#[tokio::test(start_paused = true)]
async fn a_range_that_serves_without_reaching_the_coordinator_is_left_alone() {
    for range in 0..5 {
        let (cluster, status) = five().await;
        let (own, key) = (nodes(&status, range), format!("{range:02}"));
        for outsider in (1..=5).filter(|node| !own.contains(node)) {
            own[..2].iter().for_each(|node| cluster.network.cut((*node).into(), outsider.into()));
        }
        sleep(ms(2500)).await;
        let [user, _, operator] = own.map(|node| cluster.servers[&node].client());
        if operator.status().await.unwrap().ranges[range].has_majority {
            continue;
        }
        let error = operator.recover_range(status.ranges[range].partition.id()).await.unwrap_err();
        assert!(error.to_string().contains("does not answer the coordinator"), "{error}");
        assert_eq!(user.propose(&key, Command::Append(1)).await, Ok(1));
        cluster.network.heal_all();
        return assert_eq!(scan(&operator).await[&key].history, [1]);
    }
    panic!("the coordinator had a replica of each range");
}

#[tokio::test(start_paused = true)]
async fn two_operators_recover_a_range_on_a_node_that_has_reserved_a_stop() {
    let (mut cluster, status) = five().await;
    let ([first, second, last], range) = (nodes(&status, 2), status.ranges[2].partition.id());
    cluster.client.reserve_stop(last, ms(600_000)).await.unwrap();
    cluster.kill(first).await;
    cluster.kill(second).await;
    sleep(ms(2500)).await;
    cluster.set_faults(|faults| faults.delay = ms(5));
    let results = cluster.servers.values().map(async |server| server.client().recover_range(range).await);
    assert_eq!(join_all(results).await, [Ok(()), Ok(()), Ok(())]);
}

#[tokio::test(start_paused = true)]
async fn a_range_is_abandoned_after_a_blocked_drain_of_its_nodes() {
    let mut cluster = ShardedCluster::new(7, patient).await;
    sleep(ms(4000)).await;
    let status = cluster.until(|_| true).await;
    let (lost, range) = (nodes(&status, 0), status.ranges[0].partition.id());
    for node in lost {
        cluster.kill(node).await;
        sleep(ms(5000)).await;
    }
    let client = cluster.servers.values().next().unwrap().client();
    for node in lost {
        assert!(matches!(client.drain(node).await, Err(Error::DrainBlocked { .. })));
    }
    cluster.wipe(lost[0]).await;
    sleep(ms(5000)).await;
    client.abandon_range(range).await.unwrap();
    assert_eq!(client.propose("key", Command::Append(1)).await, Ok(1));
}

#[tokio::test(start_paused = true)]
async fn a_remote_client_gets_a_stale_status_without_a_majority_of_the_metadata() {
    let mut cluster = ShardedCluster::new(3, patient).await;
    sleep(ms(3000)).await;
    assert!(!cluster.client.last_known_status().await.unwrap().is_stale);
    cluster.kill(2).await;
    cluster.kill(3).await;
    let status = cluster.client.last_known_status().await.unwrap();
    assert!(status.is_stale && status.ranges.len() == 1, "{status:?}");
}

#[tokio::test(start_paused = true)]
async fn a_range_is_repaired_from_the_replica_that_a_move_was_removing() {
    let mut cluster =
        ShardedCluster::new(3, |config| (config.replicas, config.remote_admin) = (1, true)).await;
    cluster.client.propose("key", Command::Append(1)).await.unwrap();
    sleep(ms(3000)).await;
    let range = cluster.until(|_| true).await.ranges.remove(0).partition;
    let source = range.replicas()[0];
    cluster.set_faults(|faults| faults.delay = ms(20));
    let (client, mut statuses) =
        (cluster.servers[&source.get()].client(), cluster.servers[&source.get()].watch());
    let removal = async {
        loop {
            if let [Step::RemoveReplica { partition, .. }] = &statuses.next().await.unwrap().steps[..] {
                break partition.replicas()[0];
            }
        }
    };
    let target = tokio::select! {
        biased;
        target = removal => target,
        result = client.drain(source) => panic!("{result:?}"),
    };
    cluster.kill(target.get()).await;
    cluster.start(4).await;
    sleep(ms(10_000)).await;
    client.recover_range(range.id()).await.unwrap();
    timeout(ms(60_000), client.drain(source)).await.unwrap().unwrap();
    let other = cluster.servers[&4].client();
    assert_eq!(scan(&other).await["key"].history, [1]);
}
