//! Nodes of another group, missing volumes and mismatched configurations.

use quorate_core::NodeId;
use quorate_single_leader::{Acknowledge, Config, Error, Event, Promotion};
use quorate_test_support::warnings::Warnings;

use super::disks::{copy, empty};
use super::group::{Group, map, settle};

#[tokio::test(start_paused = true)]
async fn a_staging_node_neither_deposes_a_restarted_leader_nor_mixes_data() {
    let staging = Group::new(|node| Config::new(node, 1..=3)).bootstrap(200).await;
    staging.node(2).promote(Promotion::Lossless).await.unwrap();
    staging.node(2).put("staging", "1").await.unwrap();
    let mut group = Group::of(3).await;
    group.node(1).put("a", "1").await.unwrap();
    group.start(2, copy(&staging.disk(2))).await;
    group.node(3).shutdown().await;
    group.start(1, group.disk(1)).await;
    settle().await;
    group.start(3, group.disk(3)).await;
    group.node(1).put("b", "2").await.unwrap();
    assert_eq!((group.records(3), group.records(2)), (map(&[("a", "1"), ("b", "2")]), staging.records(2)));
}

#[tokio::test(start_paused = true)]
async fn a_wiped_follower_that_bootstraps_again_does_not_count() {
    let mut group = Group::of(3).await;
    group.network.isolate(NodeId::new(3));
    group.node(1).put("a", "1").await.unwrap();
    group.node(1).shutdown().await;
    group.try_start(Config::new(2, 1..=3).founded_by(1), empty(7)).await.unwrap();
    group.network.heal_all();
    assert_eq!(
        group.node(3).promote(Promotion::Lossless).await,
        Err(Error::Unfenced { fenced: 0, needed: 1 })
    );
    group.start(1, group.disk(1)).await;
    group.assert_all(&[("a", "1")]).await;
}

#[tokio::test(start_paused = true)]
async fn a_start_without_the_volume_loses_nothing() {
    for (node, is_founding) in [(1, false), (1, true), (2, false), (2, true)] {
        let mut group = Group::of(2).await;
        group.node(1).put("a", "1").await.unwrap();
        let (volume, config) = (group.disk(node), Config::new(node, 1..=2));
        group.try_start(if is_founding { config.founded_by(1) } else { config }, empty(7)).await.unwrap();
        assert_eq!(group.node(1).put("b", "2").await.is_ok(), node == 2);
        group.start(node, volume).await;
        group.assert_all(&[("a", "1"), ("b", "2")][..node as usize]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_different_acknowledge_mode_is_named_and_blocks_a_lossless_promotion() {
    let log = Warnings::capture();
    let config = |node, mode| Config::new(node, 1..=2).acknowledge(mode);
    let mut group = Group::new(move |node| config(node, Acknowledge::Asynchronous)).bootstrap(100).await;
    let stronger = |node| config(node, Acknowledge::Synchronous);
    group.try_start(stronger(2), group.disk(2)).await.unwrap();
    settle().await;
    assert!(log.contains("`Config::acknowledge` differs on node 1"));
    group.node(2).shutdown().await;
    group.node(1).put("a", "1").await.unwrap();
    group.node(1).shutdown().await;
    // The node now has only the stored copy of the leader's settings.
    group.try_start(stronger(2), group.disk(2)).await.unwrap();
    let refused = group.node(2).promote(Promotion::Lossless).await;
    assert!(matches!(refused, Err(Error::Mismatch { field: "acknowledge", .. })), "{refused:?}");
    group.try_start(stronger(1), group.disk(1)).await.unwrap();
    settle().await;
    group.node(2).promote(Promotion::Lossless).await.unwrap();
    group.assert_all(&[("a", "1")]).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_lacks_one_of_the_leaders_members_is_not_promoted() {
    let mut group = Group::of(3).await;
    group.try_start(Config::new(2, 1..=2), group.disk(2)).await.unwrap();
    settle().await;
    assert!(group.saw(2, |event| matches!(event, Event::Mismatch { field: "members", .. })));
    let refused = group.node(2).promote(Promotion::Lossless).await;
    assert!(matches!(refused, Err(Error::Mismatch { field: "members", .. })), "{refused:?}");
}

#[tokio::test(start_paused = true)]
async fn members_are_added_and_removed_by_rolling_restarts() {
    let mut group = Group::of(2).await;
    group.try_start(Config::new(3, 1..=3), empty(7)).await.unwrap();
    for (node, members) in [(2, &[1, 2, 3][..]), (1, &[1, 2, 3]), (1, &[1, 3]), (3, &[1, 3])] {
        group.try_start(Config::new(node, members.iter().copied()), group.disk(node)).await.unwrap();
        group.node(1).put("a", "1").await.unwrap();
        settle().await;
    }
    group.node(3).promote(Promotion::Lossless).await.unwrap();
    assert_eq!(group.node(3).get("a").await, Ok(Some("1".into())));
    assert!(![1, 3].iter().any(|node| group.saw(*node, |event| matches!(event, Event::Mismatch { .. }))));
}

#[tokio::test(start_paused = true)]
async fn a_leaders_restart_does_not_supersede_a_promotion() {
    let mut group = Group::of(3).await;
    group.node(1).put("a", "1").await.unwrap();
    group.network.isolate(NodeId::new(3));
    group.start(1, group.disk(1)).await;
    group.node(1).put("b", "2").await.unwrap();
    let mend = async {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        group.network.heal_all();
    };
    tokio::join!(group.node(3).promote(Promotion::Lossless), mend).0.unwrap();
    group.assert_all(&[("a", "1"), ("b", "2")]).await;
}
