//! The conversion of a stopped group from format 1. `tests/stored-data` converts the releases' own files.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, Outcome, StoreId};
use quorate_raft::error::{Misconfiguration, StartError};
use quorate_raft::recovery::{Conversion, ConvertError, convert_format_1};
use quorate_raft::session::ReadToken;
use quorate_raft::storage::{
    Entry, EntryId, EntryPayload, HardState, Snapshot, SnapshotMeta, Standing, Storage, Write,
};
use quorate_raft::{Config, StateMachine};
use quorate_wal::SimulatedDisk;
use quorate_wal::simulated::CrashFates;

use crate::driver::cluster::{Journal, command, soon};
use crate::group::{Group, open};

/// The commands after a log's first entry, each with its term.
pub(crate) type Commands = Vec<(u64, Bytes)>;

/// Nodes 1 to 3, stopped, with these logs in format 1.
pub(crate) fn format_1_group<S: StateMachine>(seed: u64, logs: [Commands; 3]) -> Group<S> {
    let mut group = Group::stopped(|_| {});
    group.disks = (1..=3).map(|id| (id, SimulatedDisk::new(seed * 10 + id))).collect();
    let store = |id: u64| (NodeId::new(id), open(&group.disks[&id]).recover().expect("it recovers").store);
    let stores = [1, 2, 3].map(store);
    for (id, commands) in (1..).zip(logs) {
        let term = commands.last().map_or(0, |(term, _)| *term);
        let stores = stores.into_iter().filter(|(peer, _)| peer.get() != id).collect();
        let hard_state = Some(HardState { term, vote: None, standing: Standing::Voter, stores });
        write(
            &group.disks[&id],
            Write { hard_state, entries: format_1_entries(commands), ..Write::default() },
        );
    }
    group
}

pub(crate) fn format_1_entries(commands: Commands) -> Vec<Entry> {
    let first = (0, EntryPayload::Membership([1_u64, 2, 3].into_iter().collect()));
    let commands = commands.into_iter().map(|(term, command)| (term, EntryPayload::Command(command)));
    let entry = |((term, payload), index)| Entry { id: EntryId::new(term, index), payload };
    [first].into_iter().chain(commands).zip(1..).map(entry).collect()
}

/// Gives a node a snapshot, and discards the entries that it covers.
pub(crate) fn compact(disk: &SimulatedDisk, last: EntryId, data: Bytes) {
    let meta = SnapshotMeta { last, membership: [1_u64, 2, 3].into_iter().collect() };
    let snapshot = Some(Snapshot { meta, data });
    write(disk, Write { snapshot, discard_before: Some(last.index + 1), ..Write::default() });
}

pub(crate) fn convert<S: StateMachine>(group: &Group<S>, ids: &[u64]) -> Result<Conversion, ConvertError> {
    convert_format_1(ids.iter().map(|id| (*id, open(&group.disks[id]))))
}

fn write(disk: &SimulatedDisk, write: Write) {
    let mut log = open(disk);
    log.recover().and_then(|_| log.write(&write)).and_then(|()| log.sync()).expect("the disk works");
}

fn edit_hard_state(disk: &SimulatedDisk, edit: impl FnOnce(&mut HardState)) {
    let mut hard = open(disk).recover().expect("it recovers").hard_state;
    edit(&mut hard);
    write(disk, Write { hard_state: Some(hard), ..Write::default() });
}

/// Node 1 has the longest log, but its end is from a deposed leader. Nodes 2 and 3 have committed `c`, and
/// node 3 has one more entry and a snapshot.
fn unequal_logs(seed: u64) -> Group<Journal> {
    let log = |commands: &[(u64, &'static str)]| {
        commands.iter().map(|(term, text)| (*term, command(*text))).collect()
    };
    let group = format_1_group(
        seed,
        [
            log(&[(1, "a"), (1, "b"), (1, "lost"), (1, "lost"), (1, "lost")]),
            log(&[(1, "a"), (1, "b"), (2, "c")]),
            log(&[(1, "a"), (1, "b"), (2, "c"), (2, "d")]),
        ],
    );
    compact(&group.disks[&3], EntryId::new(1, 3), Journal(vec![command("a"), command("b")]).snapshot());
    group
}

/// Starts the nodes, adds the command `+`, and checks that each node is a voter with these commands.
async fn assert_serves(group: &mut Group<Journal>, ids: &[u64], expected: &str) {
    for id in ids {
        group.start(*id, Journal::default()).await.expect("the node starts");
    }
    group[ids[0]].propose(command("+")).await.expect("the write succeeds");
    for id in ids {
        let commands = group[*id].read(|journal| journal.0.concat()).await.expect("the read succeeds");
        assert_eq!(String::from_utf8_lossy(&commands), expected, "node {id}");
        let status = soon(group[*id].wait(|status| status.voter)).await.expect("the node runs");
        assert_eq!((status.format_version, status.format_revision), (2, 1));
    }
}

fn files(group: &Group<Journal>) -> Vec<(String, Option<Vec<u8>>)> {
    let of = |disk: &SimulatedDisk| {
        Vec::from_iter(disk.names().into_iter().map(|name| (name.clone(), disk.contents(&name))))
    };
    group.disks.values().flat_map(of).collect()
}

/// What the storages hold. Opening a log may write to its files.
fn stored(group: &Group<Journal>) -> Vec<quorate_raft::storage::Recovered> {
    group.disks.values().map(|disk| open(disk).recover().expect("it recovers")).collect()
}

#[tokio::test(start_paused = true)]
async fn a_node_refuses_format_1_before_it_writes_and_names_the_command() {
    let mut group = unequal_logs(0);
    let log = open(&group.disks[&2]);
    let before = files(&group);
    let links = std::sync::Arc::new(group.hub.links(2));
    let draws = quorate_raft::config::Draws::random().unwrap();
    let started = quorate_raft::Node::start_with(Config::new(2), log, Journal::default(), links, draws).await;
    let error = started.unwrap_err();
    assert!(matches!(error, StartError::Misconfigured(Misconfiguration::Format1)));
    assert!(error.to_string().contains("`quorate-admin convert`"), "{error}");
    assert!(files(&group) == before);

    group.disks.insert(2, group.disks[&1].clone());
    let error = group.start(2, Journal::default()).await.unwrap_err().to_string();
    assert!(error.starts_with("node 2 was given the storage of node 1;"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn each_majority_keeps_the_committed_commands() {
    for (ids, expected) in
        [(&[1, 2][..], "abc+"), (&[3, 1], "abcd+"), (&[2, 3], "abcd+"), (&[1, 2, 3], "abcd+")]
    {
        let mut group = unequal_logs(1);
        let absent = Vec::from_iter((1..=3).filter(|id| !ids.contains(id)));
        let conversion = convert(&group, ids).unwrap();
        assert_eq!(conversion.converted.len(), ids.len());
        assert_eq!(conversion.absent, Vec::from_iter(absent.iter().copied().map(NodeId::new)));
        assert_serves(&mut group, ids, expected).await;

        for id in absent {
            let started = group.start(id, Journal::default()).await;
            assert!(matches!(started, Err(StartError::Misconfigured(Misconfiguration::Format1))));
            group.disks.remove(&id);
            assert_serves(&mut group, &[id], &format!("{expected}+")).await;
        }
    }
}

#[test]
fn a_minority_is_refused() {
    let mut group = unequal_logs(2);
    // A disk that has replaced another has no vote, and an empty one has none either.
    edit_hard_state(&group.disks[&1], |hard| hard.standing = Standing::Standby);
    group.disks.insert(2, SimulatedDisk::new(99));
    let before = stored(&group);
    for ids in [&[3][..], &[1, 3], &[1, 2, 3]] {
        let error = convert(&group, ids).unwrap_err();
        assert!(matches!(error, ConvertError::NoMajority { given: 1, needed: 2, .. }), "{error}");
        assert_eq!(error.outcome(), Outcome::NotDone);
    }
    assert!(matches!(convert(&group, &[2]), Err(ConvertError::Empty)));
    assert_eq!(stored(&group), before);
}

#[test]
fn a_copy_a_wrong_id_and_another_groups_storage_make_no_majority() {
    let (group, other) = (unequal_logs(3), unequal_logs(4));
    // Node 2 has heard only node 1, so its storage could also be that of node 3.
    edit_hard_state(&group.disks[&2], |hard| hard.stores.retain(|node, _| node.get() == 1));
    let before = stored(&group);
    let copy = group.disks[&2].fork(0);
    let with =
        |first: u64, id: u64, disk| convert_format_1([(first, open(&group.disks[&first])), (id, open(disk))]);
    for (first, id, disk) in [(2, 2, &copy), (2, 3, &copy), (1, 3, &copy), (1, 2, &other.disks[&2])] {
        assert!(matches!(with(first, id, disk), Err(ConvertError::Mismatch { .. })), "{first} and {id}");
    }
    assert!(matches!(with(1, 2, &group.disks[&3]), Err(ConvertError::Misconfigured(_))));
    assert_eq!(stored(&group), before);
}

#[tokio::test(start_paused = true)]
async fn a_replaced_disk_is_converted_and_gets_its_vote() {
    let mut group = unequal_logs(5);
    edit_hard_state(&group.disks[&1], |hard| hard.standing = Standing::Standby);
    assert_eq!(convert(&group, &[1, 2, 3]).unwrap().converted.len(), 3);
    assert_serves(&mut group, &[1, 2, 3], "abcd+").await;
}

#[tokio::test(start_paused = true)]
async fn a_second_conversion_changes_nothing_and_forms_no_second_cluster() {
    let mut group = unequal_logs(6);
    convert(&group, &[1, 2]).unwrap();
    let before = stored(&group);
    assert_eq!(convert(&group, &[1, 2]).unwrap().converted, []);
    for ids in [[1, 3], [2, 3]] {
        assert!(matches!(convert(&group, &ids), Err(ConvertError::Mismatch { .. })), "{ids:?}");
    }
    assert_eq!(stored(&group), before);
    assert_serves(&mut group, &[1, 2], "abc+").await;
}

#[tokio::test(start_paused = true)]
async fn a_crash_at_each_write_is_repaired_by_repeating_the_call() {
    let mut crashes = 0;
    for (victim, fates) in [1, 2, 3].into_iter().flat_map(|id| [(id, 0), (id, 1), (id, 2)]) {
        for operations in 0.. {
            let mut group = unequal_logs(7 + operations);
            let logs = [1, 2, 3].map(|id| (id, open(&group.disks[&id])));
            group.disks[&victim].stop_after(group.disks[&victim].operations() + operations);
            let Err(error) = convert_format_1(logs) else { break };
            assert_eq!(error.outcome(), Outcome::Unknown);
            crashes += 1;
            for disk in group.disks.values() {
                match fates {
                    0 => disk.crash(CrashFates::LoseAll),
                    1 => disk.crash(CrashFates::Random),
                    _ => disk.restart(),
                }
            }

            // A supervisor restarts the nodes. Those that start must not lose or reorder a command.
            for id in 1..=3 {
                match group.start(id, Journal::default()).await {
                    Ok(()) | Err(StartError::Misconfigured(Misconfiguration::Format1)) => {}
                    Err(error) => panic!("node {id}: {error}"),
                }
            }
            tokio::time::sleep(Duration::from_secs(operations % 2 * 2)).await;
            for id in Vec::from_iter(group.nodes.keys().copied()) {
                group.stop(id).await;
            }

            convert(&group, &[1, 2, 3]).unwrap();
            assert_serves(&mut group, &[1, 2, 3], "abcd+").await;
        }
    }
    assert!(crashes >= 3 * 8, "each of four writes has a crash before it and before its sync: {crashes}");
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_that_has_outrun_its_log_counts_as_the_end_of_that_log() {
    let mut group = unequal_logs(8);
    let meta = SnapshotMeta { last: EntryId::new(3, 9), membership: [1_u64, 2, 3].into_iter().collect() };
    let data = Journal(vec![command("abcde")]).snapshot();
    edit_hard_state(&group.disks[&2], |hard| hard.term = 3);
    write(&group.disks[&2], Write { snapshot: Some(Snapshot { meta, data }), ..Write::default() });
    convert(&group, &[1, 2, 3]).unwrap();
    assert_serves(&mut group, &[1, 2, 3], "abcde+").await;
}

#[tokio::test(start_paused = true)]
async fn a_read_token_outlives_the_conversion() {
    let mut group = unequal_logs(9);
    let mut token: ReadToken = "1-0-4".parse().unwrap();
    convert(&group, &[1, 2, 3]).unwrap();
    assert_serves(&mut group, &[1, 2, 3], "abcd+").await;
    assert_eq!(group[2].sequential_read(&mut token, |journal| journal.0.len()).await, Ok(5));
}

#[test]
fn the_followers_of_two_groups_make_no_majority() {
    let (group, other) = (unequal_logs(20), unequal_logs(21));
    // After a single election, a follower has heard only its leader.
    for disk in [&group.disks[&2], &other.disks[&3]] {
        edit_hard_state(disk, |hard| hard.stores.retain(|node, _| node.get() == 1));
    }
    let result = convert_format_1([(2, open(&group.disks[&2])), (3, open(&other.disks[&3]))]);
    assert!(matches!(result, Err(ConvertError::Mismatch { .. })), "{result:?}");
}

/// The disk of a follower among five voters, which has heard only `leader` and is in the term of its last command.
fn follower_of_five(id: u64, leader: u64, commands: &[(u64, &'static str)]) -> (u64, SimulatedDisk) {
    let mut entries = format_1_entries(commands.iter().map(|(term, text)| (*term, command(*text))).collect());
    entries[0].payload = EntryPayload::Membership((1..=5_u64).collect());
    let term = commands.last().map_or(0, |(term, _)| *term);
    let stores = [(NodeId::new(leader), StoreId::new(leader.into()))].into();
    let hard_state = Some(HardState { term, vote: None, standing: Standing::Voter, stores });
    let disk = SimulatedDisk::new(id);
    write(&disk, Write { hard_state, entries, ..Write::default() });
    (id, disk)
}

/// Converts two followers of node 1 in term 1, with node 4 as a follower of node 5.
fn convert_three_of_five(commands_of_4: &[(u64, &'static str)]) -> Result<Conversion, ConvertError> {
    let disks = [
        follower_of_five(2, 1, &[(1, "a")]),
        follower_of_five(3, 1, &[(1, "a")]),
        follower_of_five(4, 5, commands_of_4),
    ];
    convert_format_1(disks.iter().map(|(id, disk)| (*id, open(disk))))
}

#[test]
fn followers_of_two_leaders_in_one_term_are_from_different_groups() {
    let error = convert_three_of_five(&[(1, "a")]).unwrap_err();
    assert!(error.to_string().contains("is not from the same group"), "{error}");
}

#[test]
fn followers_with_different_commands_in_one_entry_are_from_different_groups() {
    let error = convert_three_of_five(&[(1, "other"), (2, "b")]).unwrap_err();
    assert!(error.to_string().contains("is not from the same group"), "{error}");
}

#[test]
fn followers_of_successive_leaders_are_converted() {
    assert_eq!(convert_three_of_five(&[(1, "a"), (2, "b")]).unwrap().converted.len(), 3);
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_conversion_resumes_neither_on_a_minority_nor_after_the_others_have_run() {
    let log = || vec![(1, command("a"))];
    let mut group = format_1_group::<Journal>(22, [log(), log(), log()]);
    let untouched = group.disks[&2].fork(0);
    convert(&group, &[2, 3]).unwrap();
    group.disks.insert(2, untouched);
    assert!(matches!(convert(&group, &[3]), Err(ConvertError::NoMajority { given: 1, needed: 2, .. })));

    let entry = Entry { id: EntryId::new(1, 3), payload: EntryPayload::Command(command("b")) };
    for id in [1, 2] {
        write(&group.disks[&id], Write { entries: vec![entry.clone()], ..Write::default() });
    }
    let error = convert(&group, &[2, 3]).unwrap_err();
    assert!(error.to_string().contains("node 2 has run since"), "{error}");
    convert(&group, &[1, 2]).unwrap();
    assert_serves(&mut group, &[1, 2], "ab+").await;
}
