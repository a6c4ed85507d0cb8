use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex};

use redb::{BackendError, StorageBackend};

use super::layout::Redb;
use super::*;
use crate::store::disk::Disk;
use crate::store::disk::blocks::Medium;
use crate::store::disk::latency::{self, Latency};
use crate::store::tables::Tables;
use crate::store::view::View;

/// Once it is armed, a read of a block of values ends only after a second one has begun.
#[derive(Debug)]
struct Rendezvous {
    file: Locked,
    /// The reads of blocks since it was armed.
    reads: Arc<Mutex<Option<usize>>>,
    changed: Condvar,
}

impl Medium for Rendezvous {
    fn evict(&self, _: u64, _: u64) {}
}

impl StorageBackend for Rendezvous {
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let mut reads = self.reads.lock().unwrap();
        if let (Some(count), 8192) = (reads.as_mut(), out.len()) {
            *count += 1;
            self.changed.notify_all();
            let (_reads, waited) = self
                .changed
                .wait_timeout_while(reads, Duration::from_secs(60), |reads| *reads < Some(2))
                .unwrap();
            assert!(!waited.timed_out(), "the reads do not overlap");
        }
        self.file.read(offset, out)
    }

    fn len(&self) -> Result<u64, BackendError> {
        self.file.len()
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        self.file.set_len(length)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.file.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.file.write(offset, data)
    }
}

/// Reports reads that end `ahead` of now, so that the test does not depend on its own speed.
fn note_reads(latency: &Latency, count: usize, micros: u64, ahead: Duration) {
    let ended = latency::now() + ahead;
    for _ in 0..count {
        latency.note(4096, ended - Duration::from_micros(micros), ended);
    }
}

const DAY: Duration = Duration::from_secs(86_400);

#[test]
fn only_a_run_of_slow_reads_starts_threads() {
    let latency = Latency::default();
    for _ in 0..10 {
        note_reads(&latency, 50, 3, DAY);
        note_reads(&latency, 1, 5000, DAY);
    }
    assert_eq!(latency.read_threads(), 1);
    note_reads(&latency, 50, 500, DAY);
    assert!(latency.read_threads() > 1);
}

#[test]
fn a_cold_scan_reads_its_values_at_the_same_time() {
    let mut model = Model::new(1);
    let mut store = model.open();
    model.commit_version_2(&mut store).unwrap();
    let puts = (0..40).fold(Txn::new(), |txn, key| txn.then(Op::put([key], [key; 3000])));
    store.machine.apply(vec![StoreCommand(Command::Txn(puts))], &[ApplyContext::default()]).unwrap();
    flush(&mut store).unwrap();
    drop(store);

    let reads = Arc::new(Mutex::new(None));
    let file = Locked::exclusive(&model.path).unwrap();
    let medium = Rendezvous { file, reads: Arc::clone(&reads), changed: Condvar::new() };
    let file = Redb::open(medium, 0, &Damage::of(&model.path)).unwrap();
    let view: Arc<dyn View> = file.view().unwrap();
    note_reads(&file.blocks.latency, 500, 500, DAY);
    *reads.lock().unwrap() = Some(0);
    // The first two of these keys are in different blocks.
    let rows = view.range(b"k\x01", b"l").unwrap().map(Result::unwrap);
    let last_bytes = Vec::from_iter(rows.map(|(_, value)| *value.last().unwrap()));
    assert_eq!(last_bytes, Vec::from_iter(1..40));
    assert!(*reads.lock().unwrap() >= Some(2), "the blocks were read from the file");
}

/// Counts the reads of a file.
#[derive(Debug)]
struct Counted {
    file: Locked,
    reads: Arc<AtomicUsize>,
}

impl Medium for Counted {
    fn evict(&self, _: u64, _: u64) {}
}

impl StorageBackend for Counted {
    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.file.read(offset, out)
    }

    fn len(&self) -> Result<u64, BackendError> {
        self.file.len()
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        self.file.set_len(length)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.file.sync_data()
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.file.write(offset, data)
    }
}

#[test]
fn a_cold_step_of_the_scrub_reads_few_of_the_scattered_values() {
    let mut model = Model::new(1);
    let mut store = model.open();
    model.commit_version_2(&mut store).unwrap();
    let limits = StoreCommand(Command::SetLimits(Limits::default().with_history_bytes_max(0)));
    store.machine.apply(vec![limits], &[ApplyContext::default()]).unwrap();
    // Adjacent keys are in different flushes, and so their values are in different blocks.
    for round in 0..8 {
        let puts = (0..40).fold(Txn::new(), |txn, key| txn.then(Op::put([key, round], [1; 150])));
        store.machine.apply(vec![StoreCommand(Command::Txn(puts))], &[ApplyContext::default()]).unwrap();
        flush(&mut store).unwrap();
    }
    // This write drops the history of the earlier ones.
    let put = Txn::new().then(Op::put("last", ""));
    store.machine.apply(vec![StoreCommand(Command::Txn(put))], &[ApplyContext::default()]).unwrap();
    flush(&mut store).unwrap();
    drop(store);

    let reads = Arc::new(AtomicUsize::new(0));
    let medium = Counted { file: Locked::exclusive(&model.path).unwrap(), reads: Arc::clone(&reads) };
    let file = Redb::open(medium, 0, &Damage::of(&model.path)).unwrap();
    note_reads(&file.blocks.latency, 500, 1000, DAY);
    let (digest, _) = file.head().unwrap();
    let (mut disk, _) = Disk::open(&model.path.with_file_name("empty"), 0).unwrap();
    disk.adopt(file).unwrap();
    let mut tables = Tables::on(disk, digest);

    reads.store(0, Ordering::Relaxed);
    assert!(!tables.scrub(32 << 10).unwrap());
    // The 32 KiB are 200 values. Without a cache, each takes several reads.
    assert!(reads.load(Ordering::Relaxed) < 100, "{reads:?} reads");
    while !tables.scrub(32 << 10).unwrap() {}
}

/// Opens a file with 240 values of 2,000 bytes, in 60 blocks. Adjacent keys are in different blocks, and the
/// file has no cache. Also returns the number of its reads.
fn scattered_values(model: &mut Model) -> (Redb, Arc<AtomicUsize>) {
    let mut store = model.open();
    model.commit_version_2(&mut store).unwrap();
    for round in 0..3 {
        let puts = (0..80).fold(Txn::new(), |txn, key| txn.then(Op::put([key, round], [key; 2000])));
        store.machine.apply(vec![StoreCommand(Command::Txn(puts))], &[ApplyContext::default()]).unwrap();
        flush(&mut store).unwrap();
    }
    drop(store);
    let reads = Arc::new(AtomicUsize::new(0));
    let medium = Counted { file: Locked::exclusive(&model.path).unwrap(), reads: Arc::clone(&reads) };
    (Redb::open(medium, 0, &Damage::of(&model.path)).unwrap(), reads)
}

#[test]
fn a_count_reads_no_block_of_values() {
    let mut model = Model::new(1);
    let (file, reads) = scattered_values(&mut model);
    let view = file.view().unwrap();
    reads.store(0, Ordering::Relaxed);
    let keys = view.presences(b"k", b"l").unwrap().filter(|row| row.as_ref().unwrap().1.deleted.is_none());
    assert_eq!(keys.count(), 240);
    assert!(reads.load(Ordering::Relaxed) < 10, "{reads:?} reads");
}

#[test]
fn a_scan_looks_up_each_block_of_values_once() {
    let mut model = Model::new(1);
    let (file, reads) = scattered_values(&mut model);
    let view = file.view().unwrap();
    reads.store(0, Ordering::Relaxed);
    view.get(b"k\x28\x01").unwrap().unwrap();
    let reads_of_a_get = reads.swap(0, Ordering::Relaxed);
    let mut rows = view.range(b"k", b"l").unwrap();
    for key in (0..80).flat_map(|key| [key; 3]) {
        // A busy machine must not start the reading ahead, which relies on the cache.
        note_reads(&file.blocks.latency, 500, 0, Duration::ZERO);
        assert_eq!(rows.next().unwrap().unwrap().1.last(), Some(&key));
    }
    assert!(
        reads.load(Ordering::Relaxed) <= 60 * reads_of_a_get,
        "{reads:?} reads, and {reads_of_a_get} for a get"
    );
}
