//! The redb example as an on-disk state machine.

#[path = "../../examples/redb_store/store.rs"]
mod store;

use std::path::Path;
use std::time::Duration;

use quorate_raft::Config;
use quorate_raft::engine::{Applier, Committed};
use quorate_raft::error::{Misconfiguration, StartError};
use quorate_raft::state_machine::{Checkpoint, DiskStateMachine, OnDisk, Typed};
use quorate_raft::storage::Entry;
use quorate_transport::codec::{Bincode, Codec};
use tempfile::TempDir;

use self::store::Store;
use super::{parts, small_parts};
use crate::conversion::{Commands, convert, format_1_entries, format_1_group};
use crate::driver::cluster::soon;
use crate::group::Group;

type Stores = Group<OnDisk<Store>>;

fn store(directory: impl AsRef<Path>, name: impl ToString) -> OnDisk<Store> {
    OnDisk::new(Store::open(directory.as_ref().join(name.to_string()), 1 << 20).expect("the database opens"))
}

async fn stores(tune: fn(&mut Config), keys: u8) -> (Stores, TempDir) {
    let directory = tempfile::tempdir().expect("a directory");
    let group = Group::new(tune, |id| store(&directory, id)).await;
    fill(&group, 0..keys).await;
    (group, directory)
}

async fn fill(group: &Stores, keys: std::ops::Range<u8>) {
    for key in keys {
        assert_eq!(group[1].propose((vec![key], vec![key; 1_000])).await, Ok(Typed(false)));
    }
    tokio::time::sleep(Duration::from_secs(1)).await;
}

async fn holds(group: &Stores, id: u64, keys: u8) -> bool {
    let has =
        |store: &Store, key: u8| store.get(&[key]).expect("the read succeeds") == Some(vec![key; 1_000]);
    group[id].read(move |store| (0..keys).all(|key| has(store, key))).await.expect("the read succeeds")
}

#[tokio::test(start_paused = true)]
async fn a_restart_resumes_from_the_database_with_its_sessions() {
    let (mut group, directory) = stores(small_parts, 30).await;
    let session = group[1].open_session().await.unwrap();
    assert_eq!(group[3].propose_once(session, 1, (vec![99], vec![])).await, Ok(Typed(false)));
    assert!(group[3].status().first > 1, "the log is compacted");
    assert_eq!(parts(&group.disks[&3]), [""; 0], "without a copy of the database");
    group.stop(3).await;
    group.hub.isolate(3);

    let machine = store(&directory, 3);
    let applied = machine.checkpoint().unwrap().unwrap().index();
    group.start(3, machine).await.unwrap();
    assert_eq!(group[3].status().applied, applied);
    assert!(applied > group[3].status().snapshot.index);
    group.hub.heal();
    assert_eq!(group[3].propose_once(session, 1, (vec![99], vec![])).await, Ok(Typed(false)));
}

#[tokio::test(start_paused = true)]
async fn an_empty_node_gets_a_copy_that_is_made_for_it() {
    let (mut group, directory) = stores(small_parts, 30).await;
    group.stop(3).await;
    group.disks.remove(&3);
    group.start(3, store(&directory, "new")).await.unwrap();
    assert!(holds(&group, 3, 30).await);
    assert!(parts(&group.disks[&1]).len() > 10);

    fill(&group, 30..70).await;
    for id in 1..=3 {
        assert_eq!(parts(&group.disks[&id]), [""; 0], "the next compaction removes the copy");
    }
    assert!(holds(&group, 3, 70).await);
}

#[tokio::test(start_paused = true)]
async fn a_copy_is_sent_as_soon_as_it_is_made() {
    let (mut group, directory) = stores(small_parts, 30).await;
    group.stop(3).await;
    group.disks.remove(&3);
    group.start(3, store(&directory, "new")).await.unwrap();
    soon(async {
        while parts(&group.disks[&1]).is_empty() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    })
    .await;
    // The first loss check would come after 150 ms.
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert!(group[3].status().applied >= 30);
}

#[tokio::test(start_paused = true)]
async fn a_lost_database_is_rebuilt_from_a_complete_log() {
    let (mut group, directory) = stores(|_| {}, 5).await;
    group.stop(2).await;
    group.start(2, store(&directory, "new")).await.unwrap();
    assert!(holds(&group, 2, 5).await);
}

#[tokio::test(start_paused = true)]
async fn a_database_that_does_not_fit_the_log_is_refused_and_kept() {
    let (mut group, directory) = stores(small_parts, 30).await;
    let (mut staging, other) = stores(|config| config.group = 1, 0).await;
    staging.stop(2).await;
    group.stop(2).await;
    let problem = |started| match started {
        Err(StartError::Misconfigured(problem)) => problem,
        started => panic!("{started:?}"),
    };

    let lost = problem(group.start(2, store(&directory, "empty")).await);
    assert!(matches!(lost, Misconfiguration::StateMachineLost { .. }), "{lost}");
    let foreign = problem(group.start(2, store(&other, 2)).await);
    assert!(matches!(foreign, Misconfiguration::ForeignStateMachine { .. }), "{foreign}");
    let log = group.disks.remove(&2).unwrap();
    let ahead = problem(group.start(2, store(&directory, 2)).await);
    assert!(matches!(ahead, Misconfiguration::ForeignStateMachine { .. }), "{ahead}");

    group.disks.insert(2, log);
    group.start(2, store(&directory, 2)).await.unwrap();
    assert!(holds(&group, 2, 30).await);
}

/// Commands in bincode, for the keys from zero on.
fn old_commands(keys: u8) -> Commands {
    let encoded = |key| Bincode::default().encode(&(vec![key], vec![key; 1_000])).expect("it encodes");
    (0..keys).map(|key| (1, encoded(key))).collect()
}

/// Creates a database that has applied this many keys from a log in format 1.
fn write_old_database(directory: &TempDir, id: u64, keys: u8) {
    let committed = |Entry { id, payload }| Committed { id, payload, proposal: None };
    let mut applier = Applier::new(store(directory, id)).expect("it is empty");
    applier
        .apply(format_1_entries(old_commands(keys)).into_iter().map(committed).collect())
        .expect("it applies");
    applier.sync().expect("it syncs");
}

#[tokio::test(start_paused = true)]
async fn a_group_in_format_1_keeps_its_databases() {
    let directory = tempfile::tempdir().unwrap();
    let mut group: Stores = format_1_group(0, [3, 10, 9].map(old_commands));
    let applied = [(1, 3), (2, 9), (3, 5)];
    for (id, keys) in applied {
        write_old_database(&directory, id, keys);
    }
    convert(&group, &[1, 2, 3]).unwrap();
    for (id, keys) in applied {
        group.start(id, store(&directory, id)).await.unwrap();
        assert_eq!(group[id].status().applied, u64::from(keys) + 1, "it resumes from its checkpoint");
    }
    fill(&group, 10..20).await;
    for id in 1..=3 {
        group.stop(id).await;
        group.start(id, store(&directory, id)).await.unwrap();
        assert!(holds(&group, id, 20).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_foreign_database_in_format_1_is_refused() {
    let other = tempfile::tempdir().unwrap();
    write_old_database(&other, 2, 3);
    // Its checkpoint names another log, by an even number in place of the instance.
    let mut database = Store::open(other.path().join("2"), 1 << 20).unwrap();
    let mut bytes = database.checkpoint().unwrap().unwrap().to_bytes().to_vec();
    bytes[16] = 2;
    let (body, checksum) = bytes.split_last_chunk_mut().unwrap();
    *checksum = crc32c::crc32c(body).to_le_bytes();
    database.commit(&Checkpoint::from_bytes(&bytes).unwrap(), true).unwrap();
    drop(database);

    let mut converted: Stores = format_1_group(0, [3, 3, 3].map(old_commands));
    convert(&converted, &[1, 2, 3]).unwrap();
    let started = converted.start(2, store(&other, 2)).await;
    assert!(matches!(started, Err(StartError::Misconfigured(Misconfiguration::ForeignStateMachine { .. }))));
    for tune in [|_: &mut Config| {}, small_parts] {
        let (mut group, directory) = stores(tune, 30).await;
        group.stop(2).await;
        let started = group.start(2, store(&other, 2)).await;
        assert!(
            matches!(started, Err(StartError::Misconfigured(Misconfiguration::ForeignStateMachine { .. }))),
            "{started:?}"
        );
        group.start(2, store(&directory, 2)).await.unwrap();
        assert!(holds(&group, 2, 30).await);
    }
}

#[tokio::test(start_paused = true)]
async fn a_backup_is_restored_only_into_an_empty_database() {
    let (mut group, directory) = stores(small_parts, 5).await;
    group.stop(2).await;
    fill(&group, 5..30).await;
    let backup = group[1].backup().await.unwrap();
    for id in [1, 3] {
        group.stop(id).await;
    }
    group.disks.insert(2, quorate_wal::SimulatedDisk::new(1));
    backup.restore(crate::group::open(&group.disks[&2]), 2).unwrap();

    let started = group.start(2, store(&directory, 2)).await;
    assert!(matches!(started, Err(StartError::Misconfigured(Misconfiguration::RestoreOverStateMachine))));
    group.start(2, store(&directory, "new")).await.unwrap();
    group.stop(2).await;
    group.start(2, store(&directory, "new")).await.unwrap();
    assert!(holds(&group, 2, 30).await);
}

#[cfg(unix)]
#[tokio::test(start_paused = true)]
async fn the_database_is_private_and_its_deletion_stops_the_node() {
    use std::os::unix::fs::MetadataExt;

    let (group, directory) = stores(|_| {}, 1).await;
    let [path, moved] = ["1", "moved"].map(|name| directory.path().join(name));
    assert_eq!(std::fs::metadata(&path).unwrap().mode() & 0o077, 0);
    std::fs::rename(path, &moved).unwrap();
    fill(&group, 1..2).await;
    std::fs::remove_file(moved).unwrap();
    assert!(group[1].propose((vec![9], vec![])).await.is_err());
    assert!(group[1].stopped().await.to_string().contains("deleted"));
}

#[cfg(unix)]
#[tokio::test(start_paused = true)]
async fn damage_is_not_served_applied_or_copied_and_a_restore_mends_it() {
    let put = || Typed((b"alice".to_vec(), b"1000".to_vec()));
    let (mut group, directory) = stores(|_| {}, 0).await;
    group[1].propose(put()).await.unwrap();
    group.stop(1).await;
    let (path, intact) = (directory.path().join("1"), store(&directory, 1));
    let (checkpoint, digest) = (intact.checkpoint().unwrap().unwrap(), intact.state_digest().unwrap());
    let snapshot = intact.snapshot().unwrap().into_bytes().unwrap();
    drop(intact);

    for (damage, call) in (0..3).flat_map(|damage| (0..5).map(move |call| (damage, call))) {
        let mut store = Store::open(&path, 0).unwrap();
        let mut bytes = std::fs::read(&path).unwrap();
        for page in bytes.chunks_mut(4096) {
            match (page.windows(9).position(|row| row == b"alice1000"), damage) {
                (Some(at), 0) => page[at] ^= 8,
                (Some(at), 1) => page[at + 5] ^= 8,
                (Some(_), _) => page.fill(0),
                (None, _) => {}
            }
        }
        std::fs::write(&path, bytes).unwrap();
        let result = match call {
            0 => store.get(b"alice").map(drop),
            1 => store.apply(vec![put()], &[]).map(drop),
            2 => store.snapshot().unwrap().into_bytes().map(drop),
            3 => store.scrub(1).map(drop),
            _ => {
                drop(store);
                store = Store::open(&path, 0).unwrap();
                store.checkpoint().map(drop)
            }
        };
        for result in [result, store.check_damage()] {
            let error = result.expect_err(&format!("damage {damage}, call {call}"));
            assert!(error.downcast::<quorate_raft::storage::StorageError>().unwrap().is_corruption());
        }
        store.restore(&mut &snapshot[..]).and_then(|()| store.commit(&checkpoint, true)).unwrap();
        assert_eq!(store.get(b"alice").unwrap().unwrap(), b"1000");
        assert_eq!((store.scrub(1).unwrap(), store.state_digest().unwrap()), (true, digest));
        std::fs::remove_file(path.with_extension("damaged")).unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_database_without_checksums_gets_them_and_is_scrubbed_in_steps() {
    let (mut group, directory) = stores(|_| {}, 5).await;
    group[1].propose((vec![0], vec![7; 1_000])).await.unwrap();
    let digest = group[1].read(|store| store.state_digest().unwrap()).await.unwrap();
    group.stop(1).await;
    let path = directory.path().join("1");
    let database = redb::Database::open(&path).unwrap();
    let transaction = database.begin_write().unwrap();
    assert!(transaction.delete_table(redb::TableDefinition::<&[u8], u32>::new("checksums")).unwrap());
    transaction.commit().unwrap();
    drop(database);

    let mut store = Store::open(&path, 0).unwrap();
    assert_eq!(store.state_digest().unwrap(), digest);
    assert_eq!([(); 4].map(|()| store.scrub(1_500).unwrap()), [false, false, true, false]);
}

#[cfg(unix)]
#[tokio::test(start_paused = true)]
async fn a_node_with_a_damaged_database_is_rebuilt_from_a_peer() {
    let (mut group, directory) = stores(|_| {}, 5).await;
    let path = directory.path().join("2");
    for truncates in [false, true] {
        group.stop(2).await;
        let mut bytes = std::fs::read(&path).unwrap();
        if truncates {
            bytes.truncate(8_192);
        }
        bytes.chunks_mut(256).filter(|chunk| **chunk == [3; 256]).for_each(|chunk| chunk[0] ^= 8);
        std::fs::write(&path, bytes).unwrap();
        group.start(2, store(&directory, 2)).await.unwrap();
        tokio::time::sleep(Duration::from_secs(30)).await;
        assert!(holds(&group, 2, 5).await);
        std::fs::remove_file(path.with_extension("damaged")).unwrap();
    }
}
