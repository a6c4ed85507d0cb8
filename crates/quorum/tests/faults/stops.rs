//! Whether a node may stop, in all three styles.

use quorate_multi_leader as multi_leader;
use quorate_multi_leader::{Scope, Site};
use quorate_quorum::handle::{Handle, Replicated};
use quorate_single_leader as single_leader;
use quorate_single_leader::{Acknowledge, Promotion, Replica};
use quorate_transport::{Handler, Transport};

use super::*;

const MINUTE: Duration = Duration::from_secs(60);

async fn assert_refused(node: &impl Replicated, reason: &str) {
    let result = tokio::time::timeout(Duration::from_secs(10), node.safe_to_stop()).await;
    let refusal = result.expect("a check is bounded").expect_err(reason);
    assert!(refusal.reason().contains(reason), "{refusal}");
}

async fn assert_one_reservation_wins(low: &impl Replicated, high: &impl Replicated) {
    assert_eq!(tokio::join!(biased; high.safe_to_stop(), low.safe_to_stop()), (Ok(()), Ok(())));
    let (lost, won) = tokio::join!(biased; high.reserve_stop(MINUTE), low.reserve_stop(MINUTE));
    assert!(won.is_ok() && lost.is_err(), "{won:?} {lost:?}");
    assert_refused(high, "is about to stop").await;
    assert_eq!(high.until_safe_to_stop(2 * MINUTE).await, Ok(()));
}

async fn replicas(of_followers: Acknowledge) -> (Network, Vec<Replica>) {
    let (network, mut nodes) = (Network::new(), Vec::new());
    for node in 1..=3u64 {
        let config = single_leader::Config::new(node, [1, 2, 3]).founded_by(1);
        let config = if node == 1 { config } else { config.acknowledge(of_followers) };
        nodes.push(
            Replica::start(Arc::new(network.links.join(node.into())), disk(node.into()), config)
                .await
                .expect("it starts"),
        );
    }
    settle().await;
    (network, nodes)
}

async fn site(network: &Network, config: multi_leader::Config) -> Site {
    let config = config.conflicts(multi_leader::Conflicts::LastWriter);
    let transport = Arc::new(network.links.join(config.node));
    Site::start(transport, disk(config.node.get().into()), config).await.expect("the site starts")
}

#[tokio::test(start_paused = true)]
async fn a_store_may_stop_while_each_key_keeps_its_quorum() {
    let stores = Network::new().bootstrap(&[1, 2, 3, 4].map(disk), &view(4)).await;
    assert_eq!(stores[0].progress().fault_tolerance, 1);
    assert_one_reservation_wins(&stores[0], &stores[1]).await;
    stores[3].shutdown_when_safe(MINUTE).await.unwrap();
    assert_refused(&stores[0], "quorum; node 4").await;
    assert_eq!(stores[3].safe_to_stop().await, Ok(()));
    write_keys(&stores[0], Level::QUORUM).await;
    settle().await;
    assert_eq!(stores[0].progress().fault_tolerance, 0);
}

#[tokio::test(start_paused = true)]
async fn two_of_five_replicas_stop_when_all_try_at_once() {
    let stores = Network::new().bootstrap(&[1, 2, 3, 4, 5].map(disk), &View::new(5, members(1..=5))).await;
    let stops = stores.iter().cloned().map(|store| async move { store.shutdown_when_safe(MINUTE / 6).await });
    assert_eq!(tokio::task::JoinSet::from_iter(stops).join_all().await.iter().flatten().count(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_quorum_must_keep_its_hosts() {
    for hosts in [&[7, 7, 8][..], &[7, 7, 8, 9]] {
        let placed = members(1..).zip(hosts).map(|(member, &host)| Member { host, ..member });
        let stores =
            Network::new().bootstrap(&[1, 2, 3, 4].map(disk)[..hosts.len()], &View::new(3, placed)).await;
        assert_eq!(stores[0].safe_to_stop().await, Ok(()));
        assert_eq!(stores[2].safe_to_stop().await.is_ok(), hosts.len() == 4);
    }
}

#[tokio::test(start_paused = true)]
async fn a_peer_that_cannot_sync_is_unhealthy_or_takes_no_calls_does_not_count() {
    struct WithoutCalls;
    impl Handler for WithoutCalls {}

    let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
    let stores = network.bootstrap(&disks, &view(3)).await;
    disks[2].fail_next_sync();
    assert_refused(&stores[0], "node 3").await;

    let old = network.links.join(3.into());
    let _registration =
        old.register(quorate_quorum::protocol::QUORUM_PROTOCOL, Arc::new(WithoutCalls)).unwrap();
    assert_refused(&stores[0], "node 3 has stopped").await;

    network.links.cut(2.into(), 3.into());
    let _empty = network.start(&disk(4), config(3, &view(3))).await;
    assert_refused(&stores[0], "node 3 is not healthy").await;
}

#[tokio::test(start_paused = true)]
async fn a_leader_must_hand_over_and_keep_a_follower() {
    let (network, nodes) = replicas(Acknowledge::SemiSynchronous(1)).await;
    assert!(nodes.iter().all(|node| node.fault_tolerance() == 1));
    assert_refused(&nodes[0], "promote another").await;
    assert_one_reservation_wins(&nodes[1], &nodes[2]).await;

    network.links.cut(1.into(), 3.into());
    assert_refused(&nodes[1], "node 3").await;
    network.links.heal_all();
    nodes[1].promote(Promotion::Lossless).await.unwrap();
    nodes[0].shutdown_when_safe(MINUTE).await.unwrap();
    assert_refused(&nodes[2], "too few followers").await;
    nodes[1].put("key", "value").await.unwrap();
    settle().await;
    assert!(nodes.iter().all(|node| node.fault_tolerance() == 0));
}

#[tokio::test(start_paused = true)]
async fn a_site_may_stop_once_another_has_its_writes() {
    let (network, config) = (Network::new(), multi_leader::Config::new);
    let (one, two) = (site(&network, config(1).link(2)).await, site(&network, config(2).link(1)).await);
    settle().await;
    assert_eq!(one.fault_tolerance(), 1);
    assert_one_reservation_wins(&one, &two).await;
    network.links.isolate(1.into());
    one.put("key", "value").await.unwrap();
    assert_refused(&one, "node 2 does not answer").await;
    network.links.heal_all();
    one.shutdown_when_safe(MINUTE).await.unwrap();
    assert_eq!(two.get("key").await, Ok(Some("value".into())));
    assert_refused(&two, "no working site").await;
}

#[tokio::test(start_paused = true)]
async fn a_site_with_some_keys_does_not_replace_one_with_all() {
    let (network, config) = (Network::new(), multi_leader::Config::new);
    let one = site(&network, config(1).filtered_link(2, Scope::prefixes(["eu/"])).link(3)).await;
    let _two = site(&network, config(2).link(1)).await;
    assert_refused(&one, "node 3").await;
    let _three = site(&network, config(3).link(1)).await;
    assert_eq!(one.until_safe_to_stop(MINUTE).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_store_stays_while_the_others_do_not_reach_each_other() {
    let network = Network::new();
    let stores = network.bootstrap(&[1, 2, 3].map(disk), &view(3)).await;
    network.links.cut_one_way(2.into(), 3.into());
    assert_refused(&stores[0], "reaches too few").await;
    assert_refused(&stores[1], "node 3 does not answer").await;
    network.links.heal_all();
    assert_eq!(stores[0].until_safe_to_stop(MINUTE).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_change_that_needs_a_reserved_store_waits() {
    let stores = Network::new().bootstrap(&[1, 2, 3].map(disk), &view(3)).await;
    stores[2].reserve_stop(MINUTE / 2).await.unwrap();
    assert!(tokio::time::timeout(MINUTE / 3, stores[0].remove_node(2)).await.is_err());
    stores[0].remove_node(2).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_store_is_unhealthy_only_while_all_its_operations_fail() {
    let network = Network::new();
    let stores = network.bootstrap(&[1, 2, 3].map(disk), &view(3)).await;
    network.links.isolate(1.into());
    for mends in [false, true] {
        for _ in 0..7 {
            stores[0].last_writer(NAMES).unwrap().put("key", "value").await.unwrap_err();
            tokio::time::sleep(MINUTE / 60).await;
        }
        assert!(stores[0].health().is_err());
        if mends {
            network.links.heal_all()
        } else {
            write_keys(&stores[0], Level::ONE).await
        }
        settle().await;
        assert_eq!(stores[0].health(), Ok(()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_follower_goes_by_its_leaders_settings_and_is_not_promoted_while_reserved() {
    let (_network, nodes) = replicas(Acknowledge::Asynchronous).await;
    nodes[1].reserve_stop(MINUTE).await.unwrap();
    assert_refused(&nodes[2], "too few followers").await;
    assert!(nodes[1].promote(Promotion::Lossless).await.unwrap_err().to_string().contains("reserved"));
}

#[tokio::test(start_paused = true)]
async fn a_leader_whose_writes_reach_no_follower_is_unhealthy() {
    let (network, nodes) = replicas(Acknowledge::SemiSynchronous(1)).await;
    [2, 3].into_iter().for_each(|to| network.links.cut_one_way(1.into(), to.into()));
    nodes[0].put("key", "value").await.unwrap_err();
    settle().await;
    for _ in 0..60 {
        assert!(nodes[0].health().is_err());
        tokio::time::sleep(MINUTE / 120).await;
    }
    network.links.heal_all();
    settle().await;
    assert_eq!(nodes[0].health(), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_hub_stays_while_it_has_the_last_copy_of_received_keys() {
    let (network, config, scope) =
        (Network::new(), multi_leader::Config::new, |prefix| Scope::prefixes([prefix]));
    let hub = site(&network, config(1).filtered_link(2, scope("all/")).filtered_link(3, scope("all/"))).await;
    let europe = site(&network, config(2).filtered_link(1, scope("eu/"))).await;
    let _america = site(&network, config(3).filtered_link(1, scope("us/"))).await;
    hub.until_safe_to_stop(MINUTE).await.unwrap();
    europe.shutdown_when_safe(MINUTE).await.unwrap();
    assert_refused(&hub, "no working site").await;
}
