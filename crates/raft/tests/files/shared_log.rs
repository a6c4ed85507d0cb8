//! Busy groups on one log.

use quorate_raft::Log;
use quorate_raft::storage::{Entry, EntryId, EntryPayload, HardState, Storage, Write};
use quorate_wal::simulated::CrashFates;
use quorate_wal::{Config, SimulatedDisk};
use tokio::task::JoinSet;

use super::{start, written};
use crate::driver::cluster::{Journal, command};

fn append(index: u64, bytes: usize) -> Write {
    let entry = Entry { id: EntryId::new(1, index), payload: EntryPayload::Command(vec![7; bytes].into()) };
    Write { entries: vec![entry], ..Write::default() }
}

fn groups(disk: &SimulatedDisk, config: &Config, count: u64) -> Vec<Log<SimulatedDisk>> {
    let log = Log::with_disk(disk.clone(), config.clone()).unwrap();
    (0..count).map(|group| log.group(group)).collect()
}

#[test]
fn staged_writes_of_all_groups_take_one_write_and_one_sync() {
    let (disk, config) = (SimulatedDisk::new(1), Config::with_segment_bytes(1 << 20));
    let mut logs = groups(&disk, &config, 100);
    logs.iter_mut().for_each(|log| drop(log.recover().unwrap()));
    let before = (disk.writes(), disk.syncs());
    logs.iter_mut().for_each(|log| log.stage(&append(1, 256)).unwrap());
    logs.iter_mut().for_each(|log| log.sync().unwrap());
    assert_eq!((disk.writes() - before.0, disk.syncs() - before.1), (1, 1));

    disk.crash(CrashFates::LoseAll);
    drop(logs);
    assert!(groups(&disk, &config, 100).iter_mut().all(|log| log.recover().unwrap().last == 1));
}

#[test]
fn one_groups_staged_entries_leave_room_for_the_vote_of_another() {
    let mut config = Config::with_segment_bytes(16 << 10);
    config.stage_bytes_max = config.record_bytes_max + 1024;
    for bytes in [1, 40, 900] {
        let mut logs = groups(&SimulatedDisk::new(1), &config, 2);
        logs.iter_mut().for_each(|log| drop(log.recover().unwrap()));
        for index in 1..500 {
            logs[0].stage(&append(index, bytes)).unwrap();
            let hard_state = Some(HardState { term: index, ..HardState::default() });
            logs[1].stage(&Write { hard_state, ..Write::default() }).unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_crash_under_load_loses_no_acknowledged_write_of_any_group() {
    let config = Config::with_segment_bytes(16 << 10);
    for seed in 0..20 {
        let disk = SimulatedDisk::new(seed);
        let mut nodes = Vec::new();
        for log in groups(&disk, &config, 8) {
            // The elections take a varying number of disk operations, so they end first.
            nodes.push(written(log).await);
        }
        disk.stop_after(disk.operations() + 60 + 3 * seed);
        let clients = nodes.into_iter().enumerate().map(|(group, node)| async move {
            let mut acknowledged = 1;
            while let Ok(count) = node.propose(command("x")).await {
                acknowledged = count;
            }
            node.stopped().await;
            (group, acknowledged)
        });
        let mut acknowledged = JoinSet::from_iter(clients).join_all().await;
        acknowledged.sort_unstable();
        assert!(acknowledged.iter().any(|(_, count)| *count > 1), "seed {seed}");

        disk.crash(if seed % 2 == 0 { CrashFates::LoseAll } else { CrashFates::Random });
        for (log, (group, count)) in groups(&disk, &config, 8).into_iter().zip(acknowledged) {
            let node = start(log, Journal::default()).await.unwrap();
            let kept = node.read(|journal| journal.0.len()).await.unwrap();
            assert!(kept == count || kept == count + 1, "seed {seed}, group {group}: {kept} of {count}");
            node.shutdown().await;
        }
    }
}
