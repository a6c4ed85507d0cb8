//! Compares a store on disk with one in memory, without a node.

mod cold;
mod crashes;
mod damage;
mod heads;
mod value_log;

use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};
use std::{fs, io};

use bytes::{Buf, Bytes};
use proptest::prelude::{any, prop_assert, prop_oneof, proptest};
use quorate_core::Rng;
use quorate_raft::client::Queryable;
use quorate_raft::state_machine::{Checkpoint, DiskStateMachine};
use quorate_raft::storage::StorageError;
use quorate_raft::{ApplyContext, StateMachine};
use quorate_sim::Seeds;
use redb::{ReadableDatabase, ReadableTable, TableDefinition, TableHandle};
use tempfile::TempDir;

use super::blocks::Blocks;
use super::files::Locked;
use super::offline::examine;
use super::{layout, row_block};
use crate::store::compat::format_1;
use crate::store::damage::Damage;
use crate::store::snapshot;
use crate::types::error::Refusal;
use crate::types::message::{Command, Query, Reply, StoreCommand, StoreQuery};
use crate::types::txn::{Compare, ReadOnlyTxn};
use crate::{Condition, Keys, Limits, Op, Store, Txn};

/// The store in memory, and the place for the other.
struct Model {
    memory: Store,
    rng: Rng,
    /// How many commands it has applied. The 60th commits version 2, so that both formats and the conversion
    /// occur.
    commands: usize,
    /// The command that commits version 3. It depends on the seed, so that short tests meet formats 3 and 4.
    version_3_at: usize,
    path: PathBuf,
    _directory: TempDir,
}

impl Model {
    fn new(seed: u64) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("store");
        let rng = Rng::from_seed(seed);
        let version_3_at = if (seed + seed / 8) % 2 == 0 { 90 } else { 200 };
        Self { memory: Store::in_memory(), rng, commands: 0, version_3_at, path, _directory: directory }
    }

    fn open(&self) -> Store {
        Store::open_healing(&self.path, 1 << 20).unwrap()
    }

    fn filled(&mut self) -> Store {
        let mut store = self.open();
        self.apply(&mut store, 80).and_then(|()| flush(&mut store)).unwrap();
        store
    }

    fn key(&mut self) -> [u8; 1] {
        let keys = [3, 60][self.rng.index(2)];
        [self.rng.index(keys) as u8]
    }

    fn command(&mut self) -> Command {
        let key = self.key();
        let other = self.key();
        let lease = self.memory.machine.state.last_lease.into();
        let longest = if self.rng.index(20) == 0 { 20_000 } else { 600 };
        let value = vec![self.rng.next_u64() as u8; self.rng.index(longest)];
        Command::Txn(match self.rng.index(20) {
            0 => return Command::Grant(Duration::from_secs(1)),
            1 => {
                return Command::SetLimits(
                    Limits::default().with_history_bytes_max(self.rng.range(0..99_000)),
                );
            }
            2 | 3 => Txn::new().then(Op::delete(Keys::range(key, [key[0] + 4]))),
            // If the lease has ended, the first put is undone.
            4..9 => Txn::new().then(Op::put(other, "")).then(Op::put_with_lease(key, value, lease)),
            _ => Txn::new().then(Op::get(other)).then(Op::put(key, value)),
        })
    }

    fn apply(&mut self, store: &mut Store, commands: usize) -> io::Result<()> {
        for _ in 0..commands {
            self.commands += 1;
            if self.commands == 60 {
                self.commit_version_2(store)?;
            }
            if self.commands == self.version_3_at {
                self.commit_version_3(store)?;
            }
            let command = self.command();
            let now = self.memory.machine.state.now + Duration::from_millis(50);
            let context = [ApplyContext::new(1, SystemTime::UNIX_EPOCH, now)];
            let expected = self.memory.apply_with(vec![StoreCommand(command.clone())], &context);
            assert_eq!(store.machine.apply(vec![StoreCommand(command)], &context)?[0].0, expected[0].0);
        }
        Ok(())
    }

    fn commit_version_2(&mut self, store: &mut Store) -> io::Result<()> {
        self.memory.migrate(1..=2, &ApplyContext::default());
        store.machine.migrate(1..=2, &ApplyContext::default())
    }

    fn commit_version_3(&mut self, store: &mut Store) -> io::Result<()> {
        self.memory.migrate(3..=3, &ApplyContext::default());
        store.machine.migrate(3..=3, &ApplyContext::default())
    }

    /// Panics at a wrong answer.
    fn compare(&mut self, store: &Store) -> io::Result<()> {
        let usage = self.memory.machine.state.usage;
        let revision = self.rng.range(usage.oldest_revision..usage.revision + 1);
        let history = |keys| Query::History { keys, from: (revision, Bytes::new()) };
        let range = Query::Range { keys: Keys::all(), revision: Some(revision), limit: 100 };
        let gets = (0..60).map(|key| Query::Get(vec![key].into()));
        let count = Query::Count { keys: Keys::all(), earlier: None };
        let comparisons = (0..60_u8).map(|key| {
            let condition = Condition::mod_revision([key], Compare::Greater, revision);
            Query::Txn(ReadOnlyTxn(Txn::new().when(condition)))
        });
        let scans = [keys_only(None), keys_only(Some(revision)), count, range];
        let others = [Query::Usage, history(self.key().into()), history(Keys::all())];
        for query in comparisons.chain(gets).chain(scans).chain(others) {
            match store.query(StoreQuery(query.clone())).0 {
                Reply::Refused(Refusal::Storage(cause)) => {
                    return Err(store.machine.check_damage().expect_err(&cause));
                }
                reply => assert_eq!(reply, self.memory.query(StoreQuery(query)).0),
            }
        }
        assert_eq!(store.machine.state_digest()?, self.memory.state_digest());
        assert!(store.machine.snapshot()?.into_bytes()? == self.memory.snapshot());
        Ok(())
    }

    fn restore(&self, store: &mut Store) -> io::Result<()> {
        store.machine.restore(&mut self.memory.snapshot().reader()).and_then(|()| flush(store))
    }

    /// Replaces the file with one of version 1, as a crash leaves it.
    fn write_format_1(&self) {
        let _ = fs::remove_file(&self.path);
        let database = redb::Database::create(&self.path).unwrap();
        let mut rest = self.memory.snapshot().slice(11..);
        let mut transaction = database.begin_write().unwrap();
        transaction.set_quick_repair(true);
        let mut rows = transaction.open_table(format_1::ROWS).unwrap();
        while rest.len() > 4 {
            let [key, value] = [(); 2].map(|()| {
                let length = rest.get_u32_le();
                rest.split_to(length as usize)
            });
            rows.insert(&key[..], &value[..]).unwrap();
        }
        drop(rows);
        let checkpoint = Checkpoint::default().to_bytes();
        transaction.open_table(format_1::CHECKPOINT).unwrap().insert((), &checkpoint[..]).unwrap();
        transaction.commit().unwrap();
        let crashed = fs::read(&self.path).unwrap();
        drop(database);
        fs::write(&self.path, crashed).unwrap();
    }
}

fn keys_only(revision: Option<u64>) -> Query {
    Query::Scan { keys: Keys::all(), revision, limit: 100, has_values: false, put_by: u64::MAX }
}

fn seeds(count: u64) -> impl Iterator<Item = u64> {
    Seeds::from_env(0..count, "").unwrap().range().inspect(|seed| println!("QUORATE_SEED={seed}"))
}

fn flush(store: &mut Store) -> io::Result<()> {
    store.machine.commit(&Checkpoint::default(), true)
}

fn scrub(store: &mut Store) -> io::Result<()> {
    while !store.machine.scrub(20_000)? {}
    Ok(())
}

fn is_corruption(error: &io::Error) -> bool {
    error.get_ref().and_then(|error| error.downcast_ref()).is_some_and(StorageError::is_corruption)
}

/// The database inside a file.
fn raw(path: &Path) -> redb::Database {
    let blocks = Blocks::open(Locked::exclusive(path).unwrap(), &Damage::of(path)).unwrap();
    redb::Database::builder().create_with_backend(blocks).unwrap()
}

fn table(name: &str) -> TableDefinition<'_, &'static [u8], &'static [u8]> {
    TableDefinition::new(name)
}

fn hex(bytes: &[u8]) -> String {
    String::from_iter(bytes.iter().map(|byte| format!("{byte:02x}")))
}

/// Each stored row as its table, key and value.
fn dump(path: &Path) -> Vec<String> {
    let database = raw(path);
    let mut rows = Vec::new();
    let read = database.begin_read().unwrap();
    for name in read.list_tables().unwrap() {
        for (key, value) in read.open_table(table(name.name())).unwrap().iter().unwrap().map(Result::unwrap) {
            // Raft's tests freeze the checkpoint, which follows the digest.
            let value = if key.value().is_empty() { &value.value()[..12] } else { value.value() };
            rows.push(format!("{} {} {}", name.name(), hex(key.value()), hex(value)));
        }
    }
    rows
}

#[test]
fn answers_and_digests_do_not_depend_on_flushes_restores_migrations_or_the_scrub() {
    for seed in seeds(2) {
        let mut model = Model::new(seed);
        let mut store = model.open();
        for round in 0..12 {
            let mut steps = 0..2000;
            while !store.machine.scrub(3000).unwrap() {
                model.apply(&mut store, 1).unwrap();
                if model.rng.index(40) == 0 {
                    flush(&mut store).unwrap();
                }
                assert!(steps.next().is_some(), "the pass ends");
            }
            model.compare(&store).unwrap();
            if round % 4 == 1 {
                let earlier = store.machine.snapshot().unwrap();
                model.restore(&mut store).unwrap();
                model.memory.restore(earlier.into_bytes().unwrap()).unwrap();
            } else if round % 4 > 1 {
                flush(&mut store).unwrap();
                drop(store);
                if round % 4 == 3 {
                    model.write_format_1();
                }
                store = model.open();
            }
        }
        assert!(!model.path.with_extension("damaged-1").exists());
    }
}

#[test]
fn answers_do_not_depend_on_flushes_in_progress_and_a_finished_one_is_in_the_file() {
    for seed in seeds(2) {
        let mut model = Model::new(seed);
        let mut store = model.open();
        for _ in 0..4 {
            let mut flushes = Vec::new();
            for _ in 0..1 + model.rng.index(4) {
                model.apply(&mut store, 15).unwrap();
                flushes.push(store.machine.start_flush(&Checkpoint::default()).unwrap());
                model.compare(&store).unwrap();
                if model.rng.index(2) == 0 {
                    store.machine.commit(&Checkpoint::default(), false).unwrap();
                }
            }
            flushes.pop().unwrap().wait().unwrap();
            // A copy of the open file is what a crash leaves.
            let copy = model.path.with_extension("copy");
            fs::copy(&model.path, &copy).unwrap();
            model.compare(&Store::open(&copy, 1 << 20).unwrap()).unwrap();
        }
    }
}

#[cfg(unix)]
#[test]
fn no_write_follows_a_failed_flush() {
    let mut model = Model::new(1);
    let mut store = model.filled();
    fs::remove_file(&model.path).unwrap();
    let first = store.machine.start_flush(&Checkpoint::default()).unwrap();
    let second =
        store.machine.state.tables.start_flush(&Checkpoint::default()).and_then(|flush| flush.wait());
    assert!(is_corruption(&first.wait().unwrap_err()) && is_corruption(&second.unwrap_err()));
    model.restore(&mut store).and_then(|()| model.compare(&store)).unwrap();
}

#[test]
fn a_snapshot_without_history_is_that_of_a_compacted_store() {
    for seed in seeds(2) {
        let mut model = Model::new(seed);
        let mut store = model.filled();
        model.apply(&mut store, 20).unwrap();
        let snapshot = store.snapshot_without_history().unwrap().unwrap().into_bytes().unwrap();
        let state = &mut model.memory.machine.state;
        state.compact_before(state.usage.revision).and_then(|()| state.save()).unwrap();
        assert!(snapshot == model.memory.snapshot());
    }
}

#[test]
fn a_snapshot_does_not_depend_on_the_size_of_its_batches() {
    let mut model = Model::new(1);
    for _ in 0..8 {
        let mut store = Store::in_memory();
        store.restore(model.memory.snapshot()).unwrap();
        model.apply(&mut store, 60).unwrap();
        for batch_bytes in [1, 5000] {
            let tables = &store.machine.state.tables;
            let mut out = Vec::new();
            snapshot::write(tables, tables.digest(), snapshot::History::Whole, batch_bytes, &mut out)
                .unwrap();
            assert!(out == model.memory.snapshot());
        }
    }
}

#[test]
fn examine_reads_both_formats_after_a_crash_and_changes_nothing() {
    let mut model = Model::new(1);
    let store = model.filled();
    assert_eq!(examine(&model.path, false, &mut drop).unwrap_err().kind(), io::ErrorKind::WouldBlock);
    let crashed = fs::read(&model.path).unwrap();
    drop(store);
    fs::write(&model.path, crashed).unwrap();
    for (format, digest) in [(3, model.memory.state_digest()), (1, None)] {
        for verify in [false, true] {
            let before = fs::read(&model.path).unwrap();
            let mut read = 0;
            let found = examine(&model.path, verify, &mut |bytes| read = bytes).unwrap();
            assert_eq!(
                (found.format, found.digest, found.usage),
                (format, digest, model.memory.machine.state.usage)
            );
            assert!(found.checkpoint.is_some() && read > 0 && fs::read(&model.path).unwrap() == before);
        }
        model.write_format_1();
    }
    let _released = redb::Database::open(&model.path).unwrap();
    assert_eq!(examine(&model.path, false, &mut drop).unwrap_err().kind(), io::ErrorKind::WouldBlock);
    assert_eq!(Store::open_healing(&model.path, 0).unwrap_err().kind(), io::ErrorKind::WouldBlock);
}

#[test]
fn the_layout_of_the_file_is_frozen() {
    let model = Model::new(1);
    let mut store = model.open();
    let put = |op| Command::Txn(Txn::new().then(op));
    let grant = Command::Grant(Duration::from_secs(1));
    let commands = [grant, put(Op::put("a", "u")), put(Op::put_with_lease("a", "v", 1.into()))];
    store.machine.apply(commands.map(StoreCommand).into(), &[ApplyContext::default(); 3]).unwrap();
    flush(&mut store).unwrap();
    drop(store);

    let file = fs::read(&model.path).unwrap();
    let blocks = Vec::from_iter(file.chunks(4096));
    let checksum = |bytes, seed| (xxhash_rust::xxh3::xxh3_64_with_seed(bytes, seed) as u32).to_le_bytes();
    let length = (file.len() as u64 - 2 * 4096).to_le_bytes();
    assert_eq!(file[..28], [&b"quorate-kv file\x02"[..], &length, b"redb"].concat());
    assert!(blocks[0] == blocks[1] && file[4092..4096] == checksum(&file[..4092], 0));
    assert_eq!(blocks[2][4..8], checksum(blocks[4], 1));

    assert_eq!(
        dump(&model.path),
        [
            "attached 61000000000000000161 19fb6406",
            "head  01a8e9a3be94fae38e360141",
            "history 68000000000000000361 0200060018000a00006800000000000000026101080101000a00006800000000\
             0000000361010f010101020201000175187b9639",
            "keys 6b61 0103020201010176082b48cc",
            "state 6c0000000000000001 018094ebdc038094ebdc0382016ef39176",
            "state 6d 01030101018202ab0280808080088080802001008a24e52b"
        ]
    );
}

#[test]
fn a_lookup_in_a_block_finds_each_row_without_walking_the_others() {
    let keys = Vec::from_iter((0..100).map(|key| Bytes::from(vec![2 * key])));
    let mut block = Vec::new();
    let rows = Vec::from_iter(keys.iter().map(|key| key[..].into()));
    row_block::encode(&Vec::from_iter(rows.iter().zip(&keys)), &mut block);
    for key in 0..200 {
        assert_eq!(row_block::find(&block, &[key]).unwrap(), (key % 2 == 0).then_some(&[key][..]));
    }
    block[2..100].fill(0xff);
    assert!(row_block::find(&block, &[198]).unwrap().is_some() && row_block::decode(&block.into()).is_err());
}

proptest! {
    #[test]
    fn arbitrary_blocks_and_rows_decode_to_no_more_than_their_size(
        bytes in proptest::collection::vec(prop_oneof![0..3u8, 0..3u8, any::<u8>()], 0..30),
    ) {
        let _ = row_block::find(&bytes, &[1]);
        let rows = row_block::decode(&bytes.clone().into()).unwrap_or_default();
        prop_assert!(rows.iter().map(|(key, value)| key.len() + value.len() + 2).sum::<usize>() <= bytes.len());
        let value = Bytes::from([&[1], &bytes[..]].concat());
        let _ = crate::store::history::HistoryRow::decode(&bytes, value.clone());
        let converted = snapshot::convert(b"h", value.clone()).map_or(0, |(_, converted)| converted.len());
        prop_assert!(converted <= value.len());
    }
}
