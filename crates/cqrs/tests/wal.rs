//! The durable store's directory, and disks that fail or fill up.

use futures_util::FutureExt;
use futures_util::future::join_all;
use quorate_core::internal::with_sources;
use quorate_cqrs::store::Wal;
use quorate_cqrs::{Error, EventStore, Outcome, Projector, Repository};
use quorate_wal::simulated::CrashFates;
use quorate_wal::{Config, Log, SimulatedDisk, StreamId};

use crate::account::{Account, Changed, PATIENCE, balances, deposit, stream};

/// Small segments make commits cross their boundaries.
pub(crate) fn open(disk: &SimulatedDisk) -> Result<EventStore, Error> {
    let log = Log::with_disk(disk.clone(), Config::with_segment_bytes(4096));
    Wal::open_or_create_log(log.map_err(|error| Error::storage(error.outcome(), error))?).map(EventStore::new)
}

#[tokio::test]
async fn open_refuses_a_missing_volume_and_creates_nothing() {
    let mount_point = tempfile::tempdir().unwrap();
    for path in [mount_point.path().to_owned(), mount_point.path().join("events")] {
        let error = EventStore::open(&path).await.unwrap_err();
        assert!(matches!(error, Error::Invalid { field: "directory", .. }), "{error:?}");
        let text = error.to_string();
        assert!(text.contains(path.to_str().unwrap()) && text.contains("open_or_create"), "{text}");
    }
    assert_eq!(mount_point.path().read_dir().unwrap().count(), 0);
}

#[tokio::test]
async fn open_log_needs_a_store() {
    let disk = SimulatedDisk::new(1);
    let log = || Log::with_disk(disk.clone(), Config::with_segment_bytes(4096)).unwrap();
    assert!(matches!(Wal::open_log(log()), Err(Error::Invalid { field: "log", .. })));
    let store = open(&disk).unwrap();
    deposit(&store, "alice", 1).await;
    store.close().await.unwrap();
    assert_eq!(EventStore::new(Wal::open_log(log()).unwrap()).head().await.unwrap(), 1);
}

#[tokio::test]
async fn the_directory_is_locked_until_the_last_handle_is_gone() {
    let directory = tempfile::tempdir().unwrap();
    let store = EventStore::open_or_create(&directory).await.unwrap();
    Repository::<Account>::new(&store).with_snapshots(1, 1).execute("alice", vec![4, 5]).await.unwrap();
    let projector = Projector::start(&store, balances());
    projector.catch_up(PATIENCE).await.unwrap();
    drop(store);
    assert!(with_sources(&EventStore::open(&directory).await.unwrap_err()).contains("in use"));
    projector.shutdown().await;

    let store = EventStore::new(Wal::open(&directory).await.unwrap());
    let account = Repository::<Account>::new(&store).with_snapshots(1, 1).load("alice").await.unwrap();
    assert_eq!((account.state.balance, account.state.replayed, account.version), (9, 0, 2));
}

#[tokio::test]
async fn closing_frees_the_directory_and_keeps_exactly_the_acknowledged_commits() {
    let directory = tempfile::tempdir().unwrap();
    let store = EventStore::open_or_create(&directory).await.unwrap();
    let _projector = Projector::start(&store, balances());
    let streams = Vec::from_iter((0..200).map(|id| stream(&id.to_string())));
    let appends = join_all(streams.iter().map(|stream| store.append(stream, 0, &[Changed(1)])));
    let reopen = async {
        tokio::try_join!(store.close(), store.close()).unwrap();
        EventStore::open(&directory).await.unwrap()
    };
    let (results, reopened) = tokio::join!(appends, reopen);
    assert!(results.iter().all(|result| matches!(result, Ok(_) | Err(Error::Closed))), "{results:?}");
    assert_eq!(reopened.head().await.unwrap(), results.iter().flatten().count() as u64);
}

#[test]
fn a_log_with_other_data_is_refused_and_unchanged() {
    for stream in [0, 1].map(StreamId::new) {
        let disk = SimulatedDisk::new(1);
        let mut log = Log::with_disk(disk.clone(), Config::with_segment_bytes(4096)).unwrap();
        log.append(stream, 1, b"a Raft entry").unwrap();
        log.close().unwrap();
        assert!(matches!(open(&disk), Err(Error::Corrupt { .. })));
        let log = Log::with_disk(disk, Config::with_segment_bytes(4096)).unwrap();
        assert_eq!((log.streams().count(), log.range(stream), log.state(stream)), (1, 1..2, None));
    }
}

#[tokio::test]
async fn damage_to_the_last_commit_is_an_error() {
    let disk = SimulatedDisk::new(1);
    deposit(&open(&disk).unwrap(), "alice", 1).await;
    assert_damage_is_reported(&disk);
}

#[tokio::test(start_paused = true)]
async fn damage_to_the_last_commit_is_an_error_after_an_idle_store_crashes() {
    let disk = SimulatedDisk::new(1);
    let store = open(&disk).unwrap();
    for id in ["bob", "alice"] {
        deposit(&store, id, 1).await;
        tokio::time::sleep(std::time::Duration::from_secs(2)).await;
    }
    disk.crash(CrashFates::LoseAll);
    assert_damage_is_reported(&disk);
}

fn assert_damage_is_reported(disk: &SimulatedDisk) {
    for name in disk.names() {
        if let Some(at) = disk.contents(&name).unwrap().windows(5).position(|bytes| bytes == b"alice") {
            disk.flip_bit(&name, at as u64 * 8);
        }
    }
    assert!(with_sources(&open(disk).unwrap_err()).contains("damaged"));
}

#[tokio::test]
async fn a_commit_is_invisible_after_its_sync_fails() {
    let disk = SimulatedDisk::new(1);
    let store = open(&disk).unwrap();
    deposit(&store, "alice", 1).await;
    disk.fail_next_sync();
    assert_eq!(
        store.append(&stream("alice"), 1, &[Changed(1)]).await.unwrap_err().outcome(),
        Outcome::Unknown
    );
    assert_eq!(store.append(&stream("bob"), 0, &[Changed(1)]).await.unwrap_err().outcome(), Outcome::NotDone);
    assert_eq!(store.head().await.unwrap(), 1);
    assert_eq!(store.read_all(0, 9).await.unwrap().len(), 1);
    assert_eq!(store.read_stream(&stream("alice"), 0, 9).await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_full_disk_loses_nothing_and_recovers() {
    let disk = SimulatedDisk::new(1);
    let store = open(&disk).unwrap();
    disk.set_capacity(Some(32 << 10));
    let mut stored = 0;
    let error = loop {
        match store.append(&stream("alice"), stored, &[Changed(1)]).await {
            Ok(commit) => stored = commit.version(),
            Err(error) => break error,
        }
    };
    assert!(matches!(error, Error::Full { outcome: Outcome::Unknown, .. }), "{error}");
    let refused = store.append(&stream("bob"), 0, &[Changed(1)]).await;
    assert!(matches!(refused, Err(Error::Full { outcome: Outcome::NotDone, .. })));
    assert_eq!(Repository::<Account>::new(&store).load("alice").await.unwrap().version, stored);

    let restarted = disk.fork(2);
    restarted.crash(CrashFates::LoseAll);
    assert_eq!(open(&restarted).unwrap().head().await.unwrap(), stored);

    disk.set_capacity(None);
    assert_eq!(store.append(&stream("bob"), 0, &[Changed(1)]).await.unwrap().position(), stored + 2);
}

#[tokio::test]
async fn more_writers_than_the_limit_are_all_served() {
    let disk = SimulatedDisk::new(1);
    let store = open(&disk).unwrap();
    let ids: Vec<_> = (0..200).map(|id| id.to_string()).collect();
    let mut positions = join_all(ids.iter().map(|id| deposit(&store, id, 1))).await;
    positions.sort();
    assert_eq!(positions, Vec::from_iter(1..=200));
    disk.crash(CrashFates::LoseAll);
    assert_eq!(open(&disk).unwrap().head().await.unwrap(), 200);
}

#[tokio::test(start_paused = true)]
async fn more_commands_on_one_aggregate_than_attempts_all_succeed() {
    let store = open(&SimulatedDisk::new(1)).unwrap();
    let repository = Repository::<Account>::new(&store).with_snapshots(20, 1).with_attempts_max(2);
    let send = |repository: Repository<Account>| async move { repository.execute("alice", vec![1]).await };
    for result in join_all((0..200).map(|_| tokio::spawn(send(repository.clone())))).await {
        result.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_command_that_is_not_polled_does_not_block_its_aggregate() {
    let store = open(&SimulatedDisk::new(1)).unwrap();
    let repository = Repository::<Account>::new(&store);
    let mut parked = Box::pin(repository.execute("alice", vec![1]));
    let early = (&mut parked).now_or_never();
    tokio::time::timeout(PATIENCE, deposit(&store, "alice", 2)).await.unwrap();
    if early.is_none() {
        // It has loaded an old version, so it conflicts and tries again.
        parked.await.unwrap();
    }
    assert_eq!(repository.load("alice").await.unwrap().state.balance, 3);
}

#[tokio::test]
async fn unpolled_calls_block_no_other() {
    let directory = tempfile::tempdir().unwrap();
    let store = EventStore::open_or_create(&directory).await.unwrap();
    // The syncs are slow enough for most of these to queue up.
    let streams = Vec::from_iter((0..500).map(|id| stream(&id.to_string())));
    let mut unpolled =
        Vec::from_iter(streams.iter().map(|stream| Box::pin(store.append(stream, 0, &[Changed(1)]))));
    unpolled.retain_mut(|append| tokio::task::unconstrained(append).now_or_never().is_none());
    tokio::time::timeout(PATIENCE, store.head()).await.unwrap().unwrap();
}
