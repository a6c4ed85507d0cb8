//! Flipped bits in records, log entries and metadata.

use std::ops::Range;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{BootId, NodeId, Time};
use quorate_single_leader::protocol::{Node, RECORDS, Recovered};
use quorate_single_leader::{Acknowledge, Change, Config, Error, Event, Handle, Promotion};
use quorate_storage::{Key, KeyspaceId, SimulatedStorage, StateName, Storage, Write};
use quorate_test_support::warnings::Warnings;
use tokio::time::{Instant, sleep, timeout};

use super::disks::{CHECKSUMS, LOG, STAGED, contents, empty, filled, flipped, scan};
use super::group::{Group, map, settle};

/// Flips the last bit of the record of `balance`, or the first bit of its key.
fn flip(mut disk: SimulatedStorage, keyspace: KeyspaceId, in_key: bool) {
    let key = Key::new(keyspace, "balance");
    let value = disk.get(&key).expect("readable").expect("stored");
    let record = (!in_key).then(|| flipped(&value, value.len() * 8 - 8));
    let moved = Write::Record { key: Key::new(keyspace, "calance"), record: in_key.then_some(value) };
    disk.write(&[Write::Record { key, record }, moved]).expect("writable");
}

fn stored(disk: &SimulatedStorage, keyspace: KeyspaceId) -> Option<Bytes> {
    disk.get(&Key::new(keyspace, "balance")).expect("readable")
}

fn overwrite(mut disk: SimulatedStorage, keyspace: KeyspaceId, key: impl Into<Bytes>, record: Option<Bytes>) {
    disk.write(&[Write::Record { key: Key::new(keyspace, key), record }]).expect("writable");
}

/// Inverts these bytes of the checksum of `balance`.
fn invert_checksum(disk: SimulatedStorage, bytes: Range<usize>) {
    let mut checksum = stored(&disk, CHECKSUMS).expect("stored").to_vec();
    for byte in &mut checksum[bytes] {
        *byte ^= 0xff;
    }
    overwrite(disk, CHECKSUMS, "balance", Some(checksum.into()));
}

#[tokio::test(start_paused = true)]
async fn a_corrupt_record_is_an_error_and_is_repaired() {
    let log = Warnings::capture();
    for (node, keyspace) in [(1, RECORDS), (1, CHECKSUMS), (2, RECORDS), (2, CHECKSUMS)] {
        for keys in [&["balance"][..], &["balance", "calance"]] {
            let group = Group::of(2).await;
            group.node(1).put("balance", "100").await.unwrap();
            flip(group.disk(node), keyspace, keys.len() == 2);
            for key in keys {
                assert_eq!(group.node(node).get(*key).await, Err(Error::Corrupt));
            }
            group.assert_all(&[("balance", "100")]).await;
            assert_eq!(
                group.node(node).read(["balance", "calance"]).await.unwrap().0,
                [Some("100".into()), None]
            );
        }
    }
    assert!(log.contains("a stored record is corrupt"));
}

#[tokio::test(start_paused = true)]
async fn state_transfer_copies_no_corrupt_record() {
    for (nodes, in_key) in [(2, false), (2, true), (3, false), (3, true)] {
        let config = move |node| Config { log_bytes_max: 0, ..Config::new(node, 1..=nodes) };
        let mut group = Group::new(config).bootstrap(100).await;
        group.node(1).put("balance", "100").await.unwrap();
        settle().await;
        flip(group.disk(1), RECORDS, in_key);
        group.start(2, empty(7)).await;
        settle().await;
        if nodes == 2 {
            // No intact copy is left, so the application has to decide.
            assert!(group.records(2).is_empty());
            assert_eq!(group.node(2).get("balance").await, Err(Error::Corrupt));
            assert!(group.saw(1, |event| matches!(event, Event::Corrupt { key, .. } if key == "balance")));
            let _ = group.node(1).put("balance", "100").await;
            if in_key {
                assert_eq!(group.node(2).get("calance").await, Err(Error::Corrupt));
                group.node(1).delete("calance").await.unwrap();
            }
        }
        group.assert_all(&[("balance", "100")]).await;
    }
}

/// Node 3 has the only intact copy. Node 2 is empty, or is behind the log and stages the transfer.
#[tokio::test(start_paused = true)]
async fn a_state_transfer_passes_a_corrupt_record_beside_a_dead_node() {
    for (is_empty, is_missing) in [(true, false), (true, true), (false, false), (false, true)] {
        let config = |node| Config { log_bytes_max: 1024, ..Config::new(node, 1..=3) };
        let mut group = Group::new(config).bootstrap(100).await;
        group.node(1).put("balance", "50").await.unwrap();
        settle().await;
        group.node(2).shutdown().await;
        for (key, value) in [("balance", "100"), ("other", "1")].repeat(20) {
            group.node(1).put(key, value).await.unwrap();
        }
        group.node(3).shutdown().await;
        overwrite(group.disk(1), RECORDS, "balance", (!is_missing).then(|| "101".into()));
        group.start(2, if is_empty { empty(7) } else { group.disk(2) }).await;
        settle().await;
        let own = if is_empty { &[][..] } else { &[("balance", "50")] };
        assert_eq!(group.records(2), map(&[own, &[("other", "1")]].concat()));
        assert!(group.saw(2, |event| matches!(event, Event::Corrupt { key, .. } if key == "balance")));
        // A node with empty storage counts only once all others have confirmed the leader.
        if !is_empty {
            group.node(1).put("other", "1").await.unwrap();
            assert_eq!(group.node(2).get("balance").await, Err(Error::Corrupt));
        }
        group.start(3, group.disk(3)).await;
        for node in [1, 2] {
            settle().await;
            let _ = group.node(node).get("balance").await;
        }
        group.assert_all(&[("balance", "100"), ("other", "1")]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_state_transfer_does_not_wait_at_each_of_many_corrupt_records() {
    let config = |node| Config { log_bytes_max: 0, batch_bytes_max: 1024, ..Config::new(node, 1..=2) };
    let mut group = Group::new(config).bootstrap(100).await;
    for key in 0..50 {
        group.node(1).put(key.to_string(), "value").await.unwrap();
        let (key, record) = (Key::new(RECORDS, key.to_string()), Some(vec![0; 1000].into()));
        group.disk(1).write(&[Write::Record { key, record }]).unwrap();
    }
    group.node(1).put("other", "1").await.unwrap();
    group.start(2, empty(7)).await;
    settle().await;
    assert_eq!(group.node(2).get("other").await, Ok(Some("1".into())));
}

/// Node 2 has `balance` at `old`, and then falls behind the log.
async fn behind_the_log(nodes: u64, old: &'static str) -> Group {
    let config = move |node| Config { log_bytes_max: 1024, ..Config::new(node, 1..=nodes) };
    let group = Group::new(config).bootstrap(100).await;
    group.node(1).put("balance", old).await.expect("it succeeds");
    settle().await;
    group.network.isolate(NodeId::new(2));
    let leader = group.node(1).acknowledged(Acknowledge::Asynchronous);
    if old != "100" {
        leader.put("balance", "100").await.expect("it succeeds");
    }
    outrun_the_log(&group).await;
    group
}

#[tokio::test(start_paused = true)]
async fn a_state_transfer_keeps_the_last_intact_copy() {
    for (nodes, keyspace, in_key) in [
        (2, RECORDS, false),
        (2, CHECKSUMS, false),
        (2, RECORDS, true),
        (2, CHECKSUMS, true),
        (3, RECORDS, false),
    ] {
        let group = behind_the_log(nodes, "100").await;
        if nodes == 3 {
            group.node(3).shutdown().await;
        }
        flip(group.disk(1), keyspace, in_key);
        // Only a damaged checksum shows that the source's record, and so an equal copy, is current.
        let served = |is_proved, value| if is_proved { Ok(value) } else { Err(Error::Corrupt) };
        assert_transferred(&group, served(keyspace == CHECKSUMS && !in_key, Some("100".into()))).await;
        assert_eq!(stored(&group.disk(2), RECORDS), Some("100".into()));
        for node in [1, 2] {
            assert_eq!(group.node(node).get("calance").await, served(!in_key, None), "node {node}");
        }
    }
}

/// Lets node 2 catch up by a state transfer, and checks what both nodes return for `balance`.
async fn assert_transferred(group: &Group, expected: Result<Option<Bytes>, Error>) {
    group.network.heal_all();
    settle().await;
    settle().await;
    assert!(group.saw(2, |event| matches!(event, Event::Filling)));
    for node in [1, 2] {
        assert_eq!(group.node(node).get("balance").await, expected, "node {node}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_state_transfer_repairs_one_damaged_byte_of_a_checksum() {
    for byte in 0..5 {
        let group = behind_the_log(2, "100").await;
        invert_checksum(group.disk(1), byte..byte + 1);
        assert_transferred(&group, Ok(Some("100".into()))).await;
    }
}

/// Nothing shows that the receiver's record is current, so it is not served.
#[tokio::test(start_paused = true)]
async fn a_state_transfer_destroys_no_copy_that_it_cannot_verify() {
    let faults: [fn(SimulatedStorage); 4] = [
        |disk| invert_checksum(disk, 1..3),
        |disk| invert_checksum(disk, 0..5),
        |disk| overwrite(disk, CHECKSUMS, "balance", None),
        |disk| overwrite(disk, RECORDS, "balance", None),
    ];
    for fault in faults {
        let group = behind_the_log(2, "100").await;
        fault(group.disk(1));
        assert_transferred(&group, Err(Error::Corrupt)).await;
        assert_eq!(stored(&group.disk(2), RECORDS), Some("100".into()));
        group.node(1).put("balance", "200").await.unwrap();
        group.assert_all(&[("balance", "200"), ("other", "1")]).await;
    }
}

/// Node 2 has missed the delete. The leader's disk brings back the record, the checksum, or the record and a
/// part of it.
#[tokio::test(start_paused = true)]
async fn a_state_transfer_revives_no_deleted_key() {
    for (has_record, checksum_bytes) in [(true, None), (false, Some(5)), (true, Some(0)), (true, Some(2))] {
        let group = behind_the_log(2, "100").await;
        let checksum = stored(&group.disk(1), CHECKSUMS).unwrap();
        group.node(1).acknowledged(Acknowledge::Asynchronous).delete("balance").await.unwrap();
        overwrite(group.disk(1), RECORDS, "balance", has_record.then(|| "100".into()));
        overwrite(group.disk(1), CHECKSUMS, "balance", checksum_bytes.map(|bytes| checksum.slice(..bytes)));
        assert_transferred(&group, Err(Error::Corrupt)).await;
        group.node(1).delete("balance").await.unwrap();
        group.assert_all(&[("other", "1")]).await;
    }
}

/// The two keys are on different pages of the transfer. Only a third node has an intact copy.
#[tokio::test(start_paused = true)]
async fn a_flipped_bit_in_a_key_makes_two_keys_corrupt_until_a_peer_or_a_write_repairs_them() {
    for (nodes, keyspace) in [(2, RECORDS), (2, CHECKSUMS), (3, RECORDS), (3, CHECKSUMS)] {
        let config =
            move |node| Config { log_bytes_max: 0, batch_bytes_max: 1024, ..Config::new(node, 1..=nodes) };
        let mut group = Group::new(config).bootstrap(100).await;
        group.node(1).put("balance", "100").await.unwrap();
        for key in ["bank", "bond"] {
            group.node(1).put(key, vec![0; 2000]).await.unwrap();
        }
        settle().await;
        let intact = group.records(1);
        flip(group.disk(1), keyspace, true);
        group.start(2, empty(7)).await;
        sleep(Duration::from_secs(30)).await;
        if nodes == 2 {
            for (node, name) in [(1, "balance"), (1, "calance"), (2, "balance"), (2, "calance")] {
                assert!(group.saw(node, |event| matches!(event, Event::Corrupt { key, .. } if key == name)));
                assert_eq!(group.node(node).get(name).await, Err(Error::Corrupt));
            }
            group.node(1).put("balance", "100").await.unwrap();
            group.node(1).delete("calance").await.unwrap();
        }
        for node in 1..=nodes {
            assert_eq!(group.records(node), intact, "node {node}");
            let (values, _) = group.node(node).read(["balance", "calance"]).await.unwrap();
            assert_eq!(values, [Some("100".into()), None], "node {node}");
        }
    }
}

/// `balance` has only its checksum and `calance` only an equal record, as after a flipped bit. But `calance`
/// is a live key, and `balance` is live too or was renamed to it.
#[tokio::test(start_paused = true)]
async fn lost_writes_that_look_like_a_flipped_key_delete_no_key_and_revive_none() {
    for keys in [["balance", "calance"], ["calance", "balance"]] {
        for is_renamed in [false, true] {
            let group = Group::of(3).await;
            group.node(1).put("balance", "100").await.unwrap();
            let checksum = stored(&group.disk(1), CHECKSUMS);
            let value = (!is_renamed).then(|| "100".into());
            let changes = vec![Change { key: "balance".into(), value }, Change::put("calance", "100")];
            group.node(1).write(changes).await.unwrap();
            settle().await;
            overwrite(group.disk(1), RECORDS, "balance", None);
            overwrite(group.disk(1), CHECKSUMS, "balance", checksum);
            overwrite(group.disk(1), CHECKSUMS, "calance", None);
            group.delay(1, 1);
            assert_eq!(group.node(1).read(keys).await, Err(Error::Corrupt));
            group.assert_all(&[("balance", "100"), ("calance", "100")][usize::from(is_renamed)..]).await;
            group.node(1).read(keys).await.unwrap();
        }
    }
}

/// Node 2 gets a change of `balance` from the log before the page with that key. Then the leader's disk
/// fails.
#[tokio::test(start_paused = true)]
async fn a_state_transfer_keeps_what_the_receiver_got_from_the_log() {
    let faults: [fn(SimulatedStorage, Option<Bytes>); 3] = [
        |disk, old_checksum| overwrite(disk, CHECKSUMS, "balance", old_checksum),
        |disk, _| overwrite(disk, CHECKSUMS, "balance", None),
        |disk, _| overwrite(disk, RECORDS, "balance", None),
    ];
    let cases = [(STAGED, Some("200")), (STAGED, None), (RECORDS, Some("200"))];
    for ((destination, value), fault) in cases.into_iter().flat_map(|case| faults.map(|it| (case, it))) {
        let config = |node| Config { log_bytes_max: 1024, batch_bytes_max: 1024, ..Config::new(node, 1..=2) };
        let mut group = Group::new(config).bootstrap(100).await;
        for key in 0..40 {
            group.node(1).put(key.to_string(), vec![0; 900]).await.unwrap();
        }
        group.node(1).put("balance", "100").await.unwrap();
        let old_checksum = stored(&group.disk(1), CHECKSUMS);
        group.network.isolate(NodeId::new(2));
        outrun_the_log(&group).await;
        group.delay(1, 20);
        if destination == RECORDS {
            group.start(2, empty(7)).await;
        }
        group.network.heal_all();
        while scan(&group.disk(2), destination).len() < 3 {
            sleep(Duration::from_millis(5)).await;
        }
        let value = value.map(Bytes::from);
        let changes = vec![Change { key: "balance".into(), value: value.clone() }];
        group.node(1).acknowledged(Acknowledge::Asynchronous).write(changes).await.unwrap();
        sleep(Duration::from_millis(200)).await;
        assert!(stored(&group.disk(2), destination).is_some() && !group.node(2).status().is_full);
        fault(group.disk(1), old_checksum);
        sleep(Duration::from_secs(60)).await;
        for node in [1, 2] {
            assert_eq!(group.node(node).get("balance").await, Ok(value.clone()), "node {node}");
        }
    }
}

/// Puts the nodes that are cut off behind the log of node 1.
async fn outrun_the_log(group: &Group) {
    let leader = group.node(1).acknowledged(Acknowledge::Asynchronous);
    for _ in 0..100 {
        leader.put("other", "1").await.expect("it succeeds");
    }
    settle().await;
}

/// Node 2 receives `balance` as corrupt, and its disk later loses the removal of that marker. Node 3 misses
/// the delete.
#[tokio::test(start_paused = true)]
async fn a_leftover_marker_revives_no_deleted_key() {
    let group = behind_the_log(3, "50").await;
    group.network.isolate(NodeId::new(3));
    flip(group.disk(1), RECORDS, false);
    group.network.heal(NodeId::new(1), NodeId::new(2));
    sleep(Duration::from_secs(30)).await;
    let marker = stored(&group.disk(2), CHECKSUMS);
    assert_eq!(marker.as_ref().map(Bytes::len), Some(6));
    group.node(1).delete("balance").await.unwrap();
    outrun_the_log(&group).await;
    group.node(1).shutdown().await;
    overwrite(group.disk(2), CHECKSUMS, "balance", marker);
    group.network.heal_all();
    group.node(2).promote(Promotion::Forced).await.unwrap();
    sleep(Duration::from_secs(60)).await;
    for node in [2, 3] {
        assert_eq!(group.node(node).get("balance").await, Err(Error::Corrupt), "node {node}");
    }
}

/// Only node 3 has `balance`. Each of the leader's attempts for the other keys waits for the dead node 4.
#[tokio::test(start_paused = true)]
async fn a_key_that_is_read_on_a_follower_is_repaired_before_those_without_a_copy() {
    let group = behind_the_log(4, "50").await;
    let keys: Vec<String> = (0..100).map(|key| format!("{key:03}")).collect();
    for key in &keys {
        group.node(1).put(key.clone(), "100").await.unwrap();
    }
    settle().await;
    group.node(4).shutdown().await;
    for (key, node) in keys.iter().flat_map(|key| [(key, 1), (key, 3)]) {
        overwrite(group.disk(node), RECORDS, key.clone(), Some("wrong".into()));
    }
    flip(group.disk(1), RECORDS, false);
    group.network.heal_all();
    while !group.saw(2, |event| matches!(event, Event::Filling)) || !group.node(2).status().is_full {
        sleep(Duration::from_millis(100)).await;
    }
    let began = Instant::now();
    while group.node(2).get("balance").await != Ok(Some("100".into())) {
        assert!(began.elapsed() < Duration::from_secs(30));
        sleep(Duration::from_secs(1)).await;
    }
}

/// Each attempt for the other keys waits for the dead node.
#[tokio::test(start_paused = true)]
async fn a_key_that_is_read_is_repaired_before_those_without_a_copy() {
    let group = Group::of(3).await;
    let keys: Vec<String> = (0..100).map(|key| format!("{key:03}")).collect();
    for key in keys.iter().map(String::as_str).chain(["balance"]) {
        group.node(1).put(key.to_owned(), "100").await.unwrap();
    }
    settle().await;
    group.node(3).shutdown().await;
    for (key, node) in keys.iter().flat_map(|key| [(key, 1), (key, 2)]) {
        overwrite(group.disk(node), RECORDS, key.clone(), Some("wrong".into()));
    }
    assert_eq!(group.node(1).read(keys).await, Err(Error::Corrupt));
    flip(group.disk(1), RECORDS, false);
    assert_eq!(group.node(1).get("balance").await, Err(Error::Corrupt));
    settle().await;
    assert_eq!(group.node(1).get("balance").await, Ok(Some("100".into())));
}

#[tokio::test(start_paused = true)]
async fn a_key_without_a_copy_is_reported_until_it_is_written_and_the_node_stays_healthy() {
    for nodes in [1, 2] {
        let mut group = Group::of(nodes).await;
        group.node(1).put("balance", "100").await.unwrap();
        settle().await;
        (1..=nodes).for_each(|node| flip(group.disk(node), RECORDS, false));
        assert_eq!(group.node(1).get("balance").await, Err(Error::Corrupt));
        group.node(1).put("other", "1").await.unwrap();
        group.start(1, group.disk(1)).await;
        for _ in 0..3 {
            sleep(Duration::from_secs(30)).await;
            assert!(is_reported(&group).await);
            assert_eq!(group.node(1).health(), Ok(()));
        }
        group.node(1).put("balance", "200").await.unwrap();
        assert!(!is_reported(&group).await);
    }
}

/// Whether node 1 names `balance` as corrupt within 20 s.
async fn is_reported(group: &Group) -> bool {
    let mut events = group.node(1).events();
    let report = async {
        while !matches!(events.next().await.expect("it runs"), Ok(Event::Corrupt { key, .. }) if key == "balance")
        {
        }
    };
    timeout(Duration::from_secs(20), report).await.is_ok()
}

/// The flipped bit turns the leader's record into the old value "101".
#[tokio::test(start_paused = true)]
async fn a_state_transfer_serves_no_outdated_copy() {
    for (old, keyspace) in [("101", RECORDS), ("101", CHECKSUMS), ("", RECORDS)] {
        let group = behind_the_log(2, old).await;
        flip(group.disk(1), keyspace, false);
        assert_transferred(&group, Err(Error::Corrupt)).await;
    }
}

/// The leader's disk has lost the write of one half of the latest value.
#[tokio::test(start_paused = true)]
async fn a_lost_write_brings_no_earlier_value_back() {
    for keyspace in [RECORDS, CHECKSUMS] {
        let group = behind_the_log(2, "101").await;
        overwrite(group.disk(1), keyspace, "balance", stored(&group.disk(2), keyspace));
        assert_transferred(&group, Err(Error::Corrupt)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn corrupt_records_are_repaired_without_a_read_when_a_peer_returns() {
    for restarts in [false, true] {
        let mut group = behind_the_log(3, "50").await;
        group.node(3).shutdown().await;
        flip(group.disk(1), RECORDS, false);
        group.network.heal_all();
        for _ in 0..3 {
            settle().await;
        }
        assert_eq!(group.node(2).get("balance").await, Err(Error::Corrupt));
        for node in if restarts { 1..=3 } else { 3..=3 } {
            group.start(node, group.disk(node)).await;
        }
        settle().await;
        group.assert_all(&[("balance", "100"), ("other", "1")]).await;
    }
}

/// There are more of them than a node queues for repair.
#[tokio::test(start_paused = true)]
async fn a_state_transfer_waits_while_repairs_succeed() {
    let config = |node| Config { log_bytes_max: 1024, ..Config::new(node, 1..=3) };
    let mut group = Group::new(config).bootstrap(100).await;
    for key in 0..5000 {
        group.node(1).put(key.to_string(), "value").await.unwrap();
    }
    settle().await;
    let intact = group.records(1);
    for key in intact.keys() {
        let (key, record) = (Key::new(RECORDS, key.clone()), Some("wrong".into()));
        group.disk(1).write(&[Write::Record { key, record }]).unwrap();
    }
    group.start(3, empty(7)).await;
    settle().await;
    settle().await;
    assert!(group.records(1) == intact && group.records(3) == intact);
    assert!(!group.saw(3, |event| matches!(event, Event::Corrupt { .. })));
}

/// The old leader rolls back a write of the key that is corrupt on the new one.
#[tokio::test(start_paused = true)]
async fn a_rollback_passes_a_corrupt_record() {
    let group = Group::of(2).await;
    group.node(1).put("balance", "100").await.unwrap();
    group.network.isolate(NodeId::new(1));
    group.node(1).put("balance", "lost").await.unwrap_err();
    group.node(2).promote(Promotion::Lossless).await.unwrap();
    flip(group.disk(2), RECORDS, false);
    group.network.heal_all();
    settle().await;
    group.node(2).put("other", "1").await.unwrap();
    assert_eq!(group.node(1).get("balance").await, Err(Error::Corrupt));
    group.node(2).put("balance", "200").await.unwrap();
    group.assert_all(&[("balance", "200"), ("other", "1")]).await;
}

#[tokio::test(start_paused = true)]
async fn a_corrupt_log_entry_is_not_replicated() {
    let config = |node| Config { tail_bytes_max: 0, ..Config::new(node, 1..=2) };
    let mut group = Group::new(config).bootstrap(100).await;
    group.node(1).put("balance", "100").await.unwrap();
    let (key, segment) = scan(&group.disk(1), LOG).pop_last().unwrap();
    let at = segment.windows(3).position(|bytes| bytes == b"100").unwrap();
    let record = Some(flipped(&segment, (at + 2) * 8));
    group.disk(1).write(&[Write::Record { key: Key::new(LOG, key), record }]).unwrap();
    group.start(2, empty(7)).await;
    group.assert_all(&[("balance", "100")]).await;
    assert!(group.saw(1, |event| matches!(event, Event::Damaged { .. })));
    group.start(1, group.disk(1)).await;
}

#[tokio::test(start_paused = true)]
async fn any_flipped_bit_in_the_log_or_the_metadata_stops_the_start() {
    let log = Warnings::capture();
    let mut group = Group::of(2).await;
    group.node(1).put("balance", "100").await.unwrap();
    let (intact, config) = (contents(&group.disk(1)), Config::new(1, 1..=2));
    for (at, item) in intact.iter().enumerate() {
        let bits = |bytes: &[u8]| (0..bytes.len() * 8).map(|bit| flipped(bytes, bit)).collect::<Vec<_>>();
        let variants: Vec<Write> = match item.clone() {
            Write::State { name, value } => {
                let names = (0..16)
                    .map(|bit| Write::State { name: StateName(name.0 ^ 1 << bit), value: value.clone() });
                bits(&value).into_iter().map(|value| Write::State { name, value }).chain(names).collect()
            }
            Write::Record { key, record: Some(value) } if key.keyspace == LOG => {
                let keys = bits(&key.bytes).into_iter().map(|key| (key, value.clone()));
                let pairs = bits(&value).into_iter().map(|value| (key.bytes.clone(), value)).chain(keys);
                pairs
                    .map(|(key, value)| Write::Record { key: Key::new(LOG, key), record: Some(value) })
                    .collect()
            }
            Write::Record { .. } => Vec::new(),
        };
        for variant in variants {
            let disk =
                filled(101, &[&intact[..at], &intact[at + 1..], std::slice::from_ref(&variant)].concat());
            let start = |state| Node::new(config.clone(), &state, BootId::new(1), Time::ZERO).is_ok();
            assert!(!Recovered::read(&disk).is_ok_and(start), "{variant:?}");
        }
    }
    assert!(group.try_start(config, filled(101, &intact[1..])).await.is_err());
    assert!(log.contains("the metadata is corrupt"));
}
