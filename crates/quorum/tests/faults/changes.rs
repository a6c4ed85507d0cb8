//! Membership changes, also those whose views were submitted by hand, lose nothing and have one outcome.

use quorate_core::Outcome;
use quorate_quorum::level::Sloppy;
use quorate_quorum::session::Token;

use super::*;

#[tokio::test(start_paused = true)]
async fn shrinking_to_a_node_that_missed_a_write_keeps_the_write() {
    for failed_attempts in [0, 5] {
        let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
        let stores = network.bootstrap(&disks, &view(3)).await;
        let locks = |at: usize| stores[at].consensus(LOCKS).unwrap();
        locks(0).set("lock", "old").await.unwrap();
        network.links.isolate(NodeId::new(3));
        locks(0).set("lock", "new").await.unwrap();
        // These leave a promise on node 3 that is higher than the new value's ballot.
        for _ in 0..failed_attempts {
            locks(2).within(Duration::from_millis(100)).set("lock", "refused").await.unwrap_err();
        }
        network.links.heal_all();
        let joint = view(3).joint(members([3]));
        stores[0].submit(joint.clone()).await;
        stores[0].submit(joint.complete()).await;
        stores[2].viewed(3).await;
        assert_eq!(locks(2).get("lock").await, Ok(Some("new".into())));
    }
}

#[tokio::test(start_paused = true)]
async fn a_hint_that_arrives_after_the_transfer_survives_a_long_change() {
    let (network, disks, first) = (Network::new(), [1, 2, 3].map(disk), View::new(1, members([1])));
    let owner = network.bootstrap(&disks[..1], &first).await.remove(0);
    let fallback = network.start(&disks[1], config(2, &first)).await;
    owner.add_node(2).await.unwrap();
    network.links.isolate(NodeId::new(1));
    fallback.suspect(NodeId::new(1), true);
    for key in 0..KEYS {
        names(&fallback).put_sloppy(key.to_string(), "value", Sloppy { nodes: 1 }).await.unwrap();
    }
    // The pause between replays grows.
    settle().await;
    assert!(fallback.progress().hints_queued > 0);
    network.links.heal_all();
    fallback.suspect(NodeId::new(1), false);
    let joint = owner.view().joint(members([3]));
    let new = network.start(&disks[2], config(3, &owner.view())).await;
    owner.submit(joint.clone()).await;
    tokio::time::sleep(GRACE).await;
    owner.submit(joint.complete()).await;
    settle().await;
    assert_keys(&new).await;
}

#[tokio::test(start_paused = true)]
async fn a_removed_node_is_not_clean_before_its_handover() {
    let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
    let stores = network.bootstrap(&disks, &view(3)).await;
    network.links.isolate(NodeId::new(3));
    write_keys(&stores[2], Level::ONE).await;
    let removed = stores[0].remove_node(3).await.unwrap();
    assert_eq!(removed.unreachable, [NodeId::new(3)]);
    network.links.heal_all();
    stores[2].viewed(removed.view.epoch).await;
    while stores[2].progress().is_cleaning || stores[2].progress().hints_queued > 0 {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    stores[2].shutdown().await;
    assert_keys(&stores[0]).await;
}

#[tokio::test(start_paused = true)]
async fn an_abort_and_a_completion_do_not_both_win() {
    for cut_off in [&[2, 3][..], &[2], &[1]] {
        let (network, disks, joint) =
            (Network::new(), [1, 2, 3].map(disk), view(3).joint(members([1, 4, 5])));
        let mut stores = network.bootstrap(&disks, &view(3)).await;
        for node in [4, 5] {
            stores.push(network.start(&disk(node.into()), config(node, &view(3))).await);
        }
        stores[0].submit(joint.clone()).await;
        settle().await;
        for (one, other) in cut_off.iter().flat_map(|one| (1..=5).map(move |other| (*one, other))) {
            if !cut_off.contains(&other) {
                network.links.cut(NodeId::new(one), NodeId::new(other));
            }
        }
        stores[0].submit(joint.complete()).await;
        settle().await;
        stores[1].submit(joint.abort()).await;
        settle().await;
        network.links.heal_all();
        settle().await;
        settle().await;
        // The completion has a majority only if node 2 alone is cut off.
        let outcome = if cut_off == [2] { joint.complete() } else { joint.abort() };
        assert!(stores[..3].iter().all(|store| store.view() == outcome), "{cut_off:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn of_two_overlapping_changes_one_is_refused() {
    for completes_at_once in [true, false] {
        let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
        let store = &network.bootstrap(&disks, &view(3)).await;
        let first = view(3).joint(members(1..=4));
        let second = first.joint(members([1, 2]));
        store[0].submit(first.clone()).await;
        if completes_at_once {
            store[0].submit(first.complete()).await;
            store[0].submit(second).await;
            assert!(network.has_refused("another change is in progress"));
        } else {
            store[0].submit(second.clone()).await;
            store[0].submit(second.complete()).await;
            store[0].viewed(4).await;
            store[0].submit(first.complete()).await;
            assert_eq!(store[0].view(), second.complete());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_procedure_completes_a_change_that_was_begun_by_hand() {
    let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
    let stores = network.bootstrap(&disks, &view(3)).await;
    write_keys(&stores[0], Level::ALL).await;
    let new = network.start(&disk(4), config(4, &view(3))).await;
    let joint = view(3).joint(members([1, 2, 4]));
    stores[0].submit(joint.clone()).await;
    settle().await;
    assert_eq!(stores[1].view(), joint);
    assert_eq!(stores[1].add_node(4).await.unwrap().view, joint.complete());
    assert_keys(&new).await;
}

#[tokio::test(start_paused = true)]
async fn a_configured_joint_view_is_refused_unless_the_storage_has_it() {
    let (network, disks, joint) = (Network::new(), [1, 2, 3].map(disk), view(3).joint(members(1..=4)));
    let stores = network.bootstrap(&disks, &view(3)).await;
    stores[2].shutdown().await;
    for (node, disk) in [(3, &disks[2]), (4, &disk(4))] {
        assert_eq!(
            invalid_field(network.try_start(disk, config(node, &joint)).await).as_deref(),
            Some("view")
        );
    }
    stores[0].submit(joint.clone()).await;
    stores[0].shutdown().await;
    assert_eq!(network.start(&disks[0], config(1, &joint)).await.view(), joint);
}

#[tokio::test(start_paused = true)]
async fn two_members_cannot_remove_each_other() {
    let (network, disks) = (Network::new(), [1, 2].map(disk));
    let stores = network.bootstrap(&disks, &view(2)).await;
    network.links.isolate(NodeId::new(2));
    for (store, node) in stores.iter().zip(1..) {
        let joint = view(2).joint(members([node]));
        store.submit(joint.clone()).await;
        store.submit(joint.complete()).await;
    }
    settle().await;
    assert_eq!([stores[0].view().epoch, stores[1].view().epoch], [3, 2]);
    assert_eq!(stores[1].status().lacks, [NodeId::new(1)]);
    stores[0].shutdown().await;
    stores[1].forsake(NodeId::new(1));
    stores[1].viewed(3).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_node_does_not_complete_a_change_by_its_configuration() {
    let (network, disks, joint) = (Network::new(), [1, 2, 3].map(disk), view(3).joint(members(1..=4)));
    let stores = network.bootstrap(&disks, &view(3)).await;
    stores[0].submit(joint.clone()).await;
    let _new = network.start(&disk(4), config(4, &joint.complete())).await;
    settle().await;
    assert!(stores.iter().all(|store| store.view() == joint));
}

#[tokio::test(start_paused = true)]
async fn a_session_reads_nothing_old_from_a_node_that_has_missed_its_removal() {
    let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
    let stores = network.bootstrap(&disks, &view(3)).await;
    names(&stores[0]).at(Level::ALL).put("key", "old").await.unwrap();
    network.links.isolate(NodeId::new(3));
    stores[0].remove_node(3).await.unwrap();
    let session = stores[0].session();
    names(&stores[0]).at(Level::ALL).in_session(&session).put("key", "new").await.unwrap();
    let moved =
        quorate_quorum::session::Session::from_token(Token::from_bytes(session.token().to_bytes()).unwrap());
    let stale = names(&stores[2]).at(Level::ONE).in_session(&moved);
    stale.get("key").await.unwrap_err();
    assert_eq!(stale.put("effect", "of the new value").await.unwrap_err().outcome(), Outcome::NotDone);
    network.links.heal_all();
    assert_eq!(stale.get("key").await, Ok(Some("new".into())));
}

#[cfg(feature = "serde")]
#[test]
fn a_view_can_be_kept_in_a_file() {
    let joint = view(1).joint(members([2]));
    let text = r#"{"epoch":2,"replicas":3,"members":[{"node":1,"host":1,"zone":0}],"next":[{"node":2,"host":2,"zone":0}]}"#;
    assert_eq!(serde_json::to_string(&joint).unwrap(), text);
    assert_eq!(serde_json::from_str::<View>(text).unwrap(), joint);
}
