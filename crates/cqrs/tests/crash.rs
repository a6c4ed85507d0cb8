//! Power failures at each write boundary of the simulated disk.

use quorate_cqrs::{Checkpoint, CommandOptions, Commit, EventStore, Repository};
use quorate_wal::SimulatedDisk;
use quorate_wal::simulated::{CrashFates, Tear};

use crate::account::Account;
use crate::wal::open;

const COMMANDS: u64 = 18;
const ACCOUNTS: [&str; 3] = ["alice", "bob", "carol"];

fn repository(store: &EventStore) -> Repository<Account> {
    Repository::new(store).with_snapshots(5, 1)
}

/// Sends the commands in order until one fails, and returns the number that were acknowledged.
async fn send(store: &EventStore) -> u64 {
    for number in 0..COMMANDS {
        let (id, options) =
            (ACCOUNTS[number as usize % 3], CommandOptions::new().with_id(number.to_string()));
        if repository(store).execute_with(id, vec![7, -7, 1], options).await.is_err() {
            return number;
        }
    }
    COMMANDS
}

async fn history(store: &EventStore) -> Vec<Checkpoint> {
    store.read_all(0, usize::MAX).await.unwrap().iter().map(Commit::checkpoint).collect()
}

/// Runs the commands on a disk, and returns how many were acknowledged and what a reader saw.
async fn run(disk: &SimulatedDisk) -> (u64, Vec<Checkpoint>) {
    let Ok(store) = open(disk) else { return (0, Vec::new()) };
    (send(&store).await, history(&store).await)
}

async fn check(disk: &SimulatedDisk, acknowledged: u64, seen: &[Checkpoint]) -> Result<(), String> {
    let store = open(disk).map_err(|error| error.to_string())?;
    let found = history(&store).await;
    if !found.starts_with(seen) || !(acknowledged..=acknowledged + 1).contains(&(found.len() as u64)) {
        return Err(format!("{acknowledged} acknowledged, {} seen, {} found", seen.len(), found.len()));
    }
    // The client repeats everything. Each command must count once, with or without the snapshots.
    assert_eq!(send(&store).await, COMMANDS);
    for id in ACCOUNTS {
        for repository in [repository(&store), Repository::new(&store)] {
            let account = repository.load(id).await.unwrap();
            assert_eq!((account.state.balance as u64, account.version), (COMMANDS / 3, COMMANDS));
        }
    }
    Ok(())
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_crash_at_any_write_keeps_acknowledged_commits_whole() {
    let whole = SimulatedDisk::new(1);
    assert_eq!(run(&whole).await.0, COMMANDS);
    assert!(whole.used() > 3 * 4096, "the run must cross segment boundaries");
    for boundary in 0..=whole.operations() {
        let disk = SimulatedDisk::new(1);
        disk.stop_after(boundary);
        let (acknowledged, seen) = run(&disk).await;
        for fates in [CrashFates::LoseAll, CrashFates::KeepAll, CrashFates::Random] {
            let disk = disk.fork(boundary);
            disk.set_tear(Tear::Byte);
            disk.crash(fates);
            assert_eq!(check(&disk, acknowledged, &seen).await, Ok(()), "after {boundary} writes, {fates:?}");
        }
    }
}

#[tokio::test]
async fn the_check_notices_a_disk_that_skips_syncs() {
    let disk = SimulatedDisk::new(1);
    disk.lie_about_syncs(true);
    let (acknowledged, seen) = run(&disk).await;
    disk.crash(CrashFates::LoseAll);
    assert!(check(&disk, acknowledged, &seen).await.is_err());
}
