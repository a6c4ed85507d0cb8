use std::path::Path;
use std::sync::{Mutex, mpsc};
use std::{fs, io};

use proptest::prelude::*;
use quorate_raft::recovery::{Backup, BackupError, RecoveryError};
use quorate_raft::state_machine::{Bytes, RestoreError, SnapshotWriter};
use quorate_raft::storage::{Memory, Storage};
use quorate_raft::{Log, Node, ReadError, StateMachine};
use quorate_wal::SimulatedDisk;
use quorate_wal::simulated::CrashFates;

use super::start;

const PART: usize = 4 << 20;

/// Holds the last command. Some commands make its snapshot fail.
#[derive(Default)]
struct Register(Bytes, Option<Endless>);

/// Makes the snapshot go on until its output fails, and reports that it has begun.
type Endless = Mutex<mpsc::Sender<()>>;

impl StateMachine for Register {
    type Command = Bytes;
    type Response = ();

    fn apply(&mut self, batch: Vec<Bytes>) -> Vec<()> {
        batch.into_iter().map(|value| self.0 = value).collect()
    }

    fn snapshot(&self) -> Bytes {
        self.0.clone()
    }

    fn snapshot_writer(&self) -> SnapshotWriter {
        assert!(self.0 != "view panics", "view panics");
        let (state, begun) = (self.0.clone(), self.1.as_ref().map(|begun| begun.lock().unwrap().clone()));
        SnapshotWriter::new(move |out| {
            out.write_all(&state)?;
            if let Some(begun) = begun {
                begun.send(()).unwrap();
                return (0..4096).try_for_each(|_| out.write_all(&[0; 256 << 10]));
            }
            assert!(state != "writer panics", "writer panics");
            if state == "writer fails" { Err(io::Error::other("writer fails")) } else { Ok(()) }
        })
    }

    fn restore(&mut self, data: Bytes) -> Result<(), RestoreError> {
        self.0 = data;
        Ok(())
    }
}

async fn holding(register: Register) -> Node<Register> {
    start(Memory::new(1), register).await.unwrap()
}

fn state(length: usize) -> Bytes {
    let mut bytes = b"thirteen byte".repeat(length / 13 + 1);
    bytes.truncate(length);
    bytes.into()
}

async fn state_of(storage: impl Storage) -> Bytes {
    let node = start(storage, Register::default()).await.unwrap();
    let state = node.read(|register| register.0.clone()).await.unwrap();
    node.shutdown().await;
    state
}

fn names(directory: &Path) -> Vec<String> {
    fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().file_name().into_string().unwrap()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_state_that_cannot_be_encoded_fails_only_the_backup() {
    let (node, directory) = (holding(Register::default()).await, tempfile::tempdir().unwrap());
    for fault in ["view panics", "writer panics", "writer fails"] {
        node.propose(fault).await.unwrap();
        assert_eq!(node.backup().await, Err(ReadError::Unencodable));
        let error = node.backup_to(directory.path().join("backup")).await.unwrap_err();
        assert!(matches!(&error, BackupError::Unencodable(cause) if cause.contains(fault)), "{error}");
        assert_eq!((names(directory.path()).len(), node.waiting()), (0, 0));
    }
    node.propose("fine").await.unwrap();
    node.backup().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_streamed_backup_equals_a_saved_one_and_replaces_no_file() {
    let (node, directory) = (holding(Register(state(300_000), None)).await, tempfile::tempdir().unwrap());
    let [streamed, saved] = ["streamed", "saved"].map(|name| directory.path().join(name));
    let last = node.backup_to(&streamed).await.unwrap();
    node.backup().await.unwrap().save(&saved).unwrap();
    node.propose("later").await.unwrap();
    for path in [saved.clone(), directory.path().join("missing/backup")] {
        assert!(matches!(node.backup_to(path).await, Err(BackupError::File { .. })));
    }
    assert!(fs::read(&streamed).unwrap() == fs::read(&saved).unwrap());
    assert_eq!((Backup::load(&streamed).unwrap().last(), names(directory.path()).len()), (last, 2));
    #[cfg(unix)]
    for path in [streamed, saved] {
        assert_eq!(std::os::unix::fs::MetadataExt::mode(&fs::metadata(path).unwrap()) & 0o077, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_backup_leaves_no_file() {
    for is_cancelled in [false, true] {
        let ((begun, has_begun), directory) = (mpsc::channel(), tempfile::tempdir().unwrap());
        let node = holding(Register(Bytes::new(), Some(begun.into()))).await;
        let (handle, path) = (node.clone(), directory.path().join("backup"));
        node.propose("x").await.unwrap();
        let backup = tokio::spawn(async move { handle.backup_to(path).await });
        tokio::task::spawn_blocking(move || has_begun.recv()).await.unwrap().unwrap();
        assert!(!directory.path().join("backup").exists());
        if is_cancelled {
            backup.abort();
            while node.waiting() > 0 {
                tokio::task::yield_now().await;
            }
        } else {
            node.shutdown().await;
            assert!(matches!(backup.await.unwrap(), Err(BackupError::Read(ReadError::Stopped))));
        }
        assert!(names(directory.path()).is_empty());
    }
}

/// Writes a backup file of this length, and returns its state.
async fn backup_file(path: &Path, length: usize) -> Bytes {
    let overhead = holding(Register::default()).await.backup().await.unwrap().to_bytes().len();
    let state = state(length - overhead);
    holding(Register(state.clone(), None)).await.backup_to(path).await.unwrap();
    assert_eq!(fs::metadata(path).unwrap().len(), length as u64);
    state
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_file_of_any_length_is_restored() {
    for length in [100, PART - 1, PART, PART + 1, PART + 4, 2 * PART + 5] {
        let directory = tempfile::tempdir().unwrap();
        let [path, data] = ["backup", "data"].map(|name| directory.path().join(name));
        let (state, memory) = (backup_file(&path, length).await, Memory::new(2));
        Backup::restore_file(&path, memory.clone(), 1).unwrap();
        assert!(state_of(memory).await == state);
        Backup::restore_file(&path, Log::open(&data).unwrap(), 1).unwrap();
        assert!(
            names(&data).iter().all(|name| fs::metadata(data.join(name)).unwrap().len() < PART as u64 + 999)
        );
        for _ in 0..2 {
            assert!(state_of(Log::open(&data).unwrap()).await == state);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_damaged_file_leaves_the_storage_empty() {
    let directory = tempfile::tempdir().unwrap();
    let [path, damaged, data] = ["backup", "damaged", "data"].map(|name| directory.path().join(name));
    let state = backup_file(&path, PART + 1000).await;
    let mut bytes = fs::read(&path).unwrap();
    bytes[1000] ^= 1;
    fs::write(&damaged, bytes).unwrap();
    let log = Log::open(data).unwrap();
    assert!(matches!(Backup::restore_file(damaged, log.group(0), 1), Err(RecoveryError::InvalidBackup(_))));
    assert_eq!((log.groups().len(), log.snapshot_files().unwrap().list().unwrap().len()), (0, 0));
    Backup::restore_file(path, log.group(0), 1).unwrap();
    assert!(state_of(log).await == state);
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn an_interrupted_restore_can_be_repeated() {
    let directory = tempfile::tempdir().unwrap();
    let [large, small] = ["large", "small"].map(|name| directory.path().join(name));
    // Both end at the same entry, so the parts of one must not pass for the other.
    let states = [backup_file(&large, PART + 1000).await, backup_file(&small, 100).await];
    for (operations, second) in (0..).flat_map(|operations| [(operations, 0), (operations, 1)]) {
        let disk = SimulatedDisk::new(operations);
        let open = || Log::with_disk(disk.clone(), quorate_wal::Config::with_segment_bytes(4096)).unwrap();
        let log = open();
        disk.stop_after(disk.operations() + operations);
        let is_done = Backup::restore_file(&large, log, 1).is_ok();
        disk.crash(CrashFates::Random);
        let has_begun = !open().recover().unwrap().hard_state.stores.is_empty();
        assert!(has_begun || open().snapshot_files().unwrap().list().unwrap().is_empty());
        if has_begun && open().recover().unwrap().snapshot.is_none() {
            assert!(
                start(open(), Register::default()).await.unwrap_err().to_string().contains("was interrupted")
            );
        }
        let expected = match Backup::restore_file([&large, &small][second], open(), 1) {
            Err(RecoveryError::NotEmpty) => &states[0],
            repeated => repeated.map(|_| &states[second]).unwrap(),
        };
        assert!(state_of(open()).await == expected, "stopped after {operations} operations");
        if is_done {
            return assert_eq!(expected.len(), states[0].len());
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig { rng_seed: proptest::test_runner::RngSeed::Fixed(1), ..Default::default() })]
    #[test]
    fn a_file_is_restored_exactly_if_it_loads(
        body in prop::collection::vec(prop_oneof![4 => Just(0u8), 1 => 0..3u8], 0..40),
        cut in prop_oneof![Just(0usize), 0..70usize],
    ) {
        let mut bytes = [b"quorate-raft-backup\0\x01", &body[..]].concat();
        bytes.extend(crc32c::crc32c(&bytes).to_le_bytes());
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, &bytes[..bytes.len().saturating_sub(cut)]).unwrap();
        prop_assert_eq!(
            Backup::restore_file(&file, Memory::new(1), 1).map_err(|error| error.to_string()),
            Backup::load(&file).map(|backup| backup.last()).map_err(|error| error.to_string())
        );
    }
}
