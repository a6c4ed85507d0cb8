//! Conformance tests for [`Storage`] implementations and [`MergeFn`] functions.
//!
//! To test a storage, implement [`Subject`] and call [`storage`]. It checks the trait's contract with fixed
//! cases and with random crash sequences compared against a model. A failure panics with the rule number and,
//! for a random sequence, the seed. To test a merge function, call [`merge`].
//!
//! ```
//! use quorate_storage::StoreId;
//! use quorate_storage::conformance::{self, Subject};
//! use quorate_storage::{SimulatedStorage, StorageError};
//!
//! struct InMemory(SimulatedStorage);
//!
//! impl Subject for InMemory {
//!     type Storage = SimulatedStorage;
//!
//!     fn open(&mut self) -> Result<SimulatedStorage, StorageError> {
//!         Ok(self.0.clone())
//!     }
//!
//!     fn crash(&mut self) {
//!         self.0.crash(0);
//!     }
//! }
//!
//! conformance::storage(|seed| InMemory(SimulatedStorage::new(StoreId::new(u128::from(seed) + 1))));
//! ```

mod life;

use std::ops::Range;

use bytes::Bytes;
use quorate_core::StoreId;

use crate::{Key, KeyspaceId, MergeFn, StateName, Storage, StorageError, Write};

/// A test fixture that opens, crashes and reopens one storage.
pub trait Subject {
    /// The storage under test.
    type Storage: Storage;

    /// Opens the storage: empty the first time, then with the data that survived the crash.
    ///
    /// # Errors
    ///
    /// An error fails the test unless [`arm`](Subject::arm) was called before.
    fn open(&mut self) -> Result<Self::Storage, StorageError>;

    /// Simulates a power failure, which may lose unsynced writes. The storage has already been dropped.
    ///
    /// Do nothing if the device keeps unsynced writes. For volatile storage, override
    /// [`survives`](Subject::survives).
    fn crash(&mut self);

    /// Whether data survives a crash. Return `false` for volatile storage to skip the crash checks of rules
    /// 2, 3 and 5.
    fn survives(&self) -> bool {
        true
    }

    /// Starts fault injection: later storage calls may fail, after which the test crashes the storage. Does
    /// nothing by default.
    fn arm(&mut self, seed: u64) {
        let _ = seed;
    }
}

/// Runs all storage tests: [`cases`], and [`lives`] with 100 seeds.
///
/// `fresh` creates an unopened subject. It can use the seed for its store ID and injected faults.
///
/// # Panics
///
/// If the storage violates a rule.
pub fn storage<S: Subject>(mut fresh: impl FnMut(u64) -> S) {
    cases(&mut fresh);
    lives(0..LIVES, fresh);
}

/// Checks that a merge function is commutative, associative and idempotent, which replicas need in order to
/// converge.
///
/// It tests triples of the given values and their pairwise merges, so about ten varied values are enough.
///
/// ```
/// use bytes::Bytes;
/// use quorate_storage::conformance;
///
/// fn maximum(one: &[u8], other: &[u8]) -> Bytes {
///     Bytes::copy_from_slice(one.max(other))
/// }
/// conformance::merge(maximum, ["", "milk", "bread"]);
/// ```
///
/// ```should_panic
/// use bytes::Bytes;
///
/// fn joined(one: &[u8], other: &[u8]) -> Bytes {
///     [one, other].concat().into()
/// }
/// quorate_storage::conformance::merge(joined, ["milk", "bread"]);
/// ```
///
/// # Panics
///
/// If a law is violated. The message gives the law and the values.
pub fn merge(merge: MergeFn, values: impl IntoIterator<Item = impl Into<Bytes>>) {
    let mut values: Vec<Bytes> = values.into_iter().map(Into::into).collect();
    let given = values.clone();
    for (at, one) in given.iter().enumerate() {
        values.extend(given[at + 1..].iter().map(|other| merge(one, other)));
    }
    let law = |law: &str, one: &Bytes, other: &Bytes, of: &[&Bytes]| {
        assert!(one == other, "merging is not {law}: {of:?} give {one:?} and {other:?}");
    };
    for a in &values {
        law("idempotent", &merge(a, a), a, &[a]);
        for b in &values {
            law("commutative", &merge(a, b), &merge(b, a), &[a, b]);
        }
    }
    for a in &given {
        for (b, c) in values.iter().flat_map(|b| values.iter().map(move |c| (b, c))) {
            law("associative", &merge(&merge(a, b), c), &merge(a, &merge(b, c)), &[a, b, c]);
        }
    }
}

/// Runs the fixed test cases for rules 1 to 5 of [`Storage`].
///
/// # Panics
///
/// If the storage violates a rule.
pub fn cases<S: Subject>(mut fresh: impl FnMut(u64) -> S) {
    let cases: [Case<S>; 9] = [
        ("rule 1: an empty storage has nothing", empty_has_nothing),
        ("rule 1: a batch is applied in order, and read back at once", batches_are_read_back),
        ("rule 1: keys and values of any bytes are kept apart", any_bytes_are_kept),
        ("rule 2: what was synced survives a crash", synced_survives),
        ("rule 3: no batch survives in part", batches_survive_whole),
        ("rule 4: a scan goes through one keyspace in order", scans_are_in_order),
        ("rule 4: a scan keeps to its limit, and gives one record at least", scans_keep_to_limits),
        ("rule 5: the identity survives a crash", identity_survives),
        ("rule 5: another storage has another identity", identities_differ),
    ];
    for (at, (name, case)) in cases.into_iter().enumerate() {
        let mut fresh = |more: u64| fresh(100 * at as u64 + more);
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| case(&mut fresh)));
        assert!(result.is_ok(), "the storage breaks {name}");
    }
}

/// Runs one random sequence of writes, syncs and crashes per seed, and compares the storage against a model.
///
/// # Panics
///
/// If the storage violates a rule. The message gives the seed and the contents found.
#[doc(alias = "crash test")]
pub fn lives<S: Subject>(seeds: Range<u64>, mut fresh: impl FnMut(u64) -> S) {
    for seed in seeds {
        life::check(&mut fresh(seed), seed);
    }
}

/// A test case's name and function.
type Case<S> = (&'static str, fn(&mut dyn FnMut(u64) -> S));

fn empty_has_nothing<S: Subject>(fresh: &mut dyn FnMut(u64) -> S) {
    let storage = open(&mut fresh(0));
    assert_eq!(storage.recover().expect("readable").states, []);
    assert_eq!(storage.get(&key(1, "k")).expect("readable"), None);
    let scanned = storage.scan(KeyspaceId::new(1), b"", 100).expect("readable");
    assert!(scanned.records.is_empty() && scanned.ended);
}

fn batches_are_read_back<S: Subject>(fresh: &mut dyn FnMut(u64) -> S) {
    let mut storage = open(&mut fresh(0));
    storage.write(&[set(1, "a", "1"), set(1, "b", "2"), set(1, "a", "3"), remove(1, "b")]).expect("written");
    assert_eq!(storage.get(&key(1, "a")).expect("readable"), Some(Bytes::from_static(b"3")));
    assert_eq!(storage.get(&key(1, "b")).expect("readable"), None);
    storage.write(&[remove(1, "a"), set(1, "b", ""), state(3, "x"), state(3, "y")]).expect("written");
    storage.write(&[remove(1, "never there")]).expect("that is no error");
    assert_eq!(storage.get(&key(1, "a")).expect("readable"), None);
    assert_eq!(storage.get(&key(1, "b")).expect("readable"), Some(Bytes::new()), "an empty record is one");
    let states = storage.recover().expect("readable").states;
    assert_eq!(states, [(StateName(3), Bytes::from_static(b"y"))]);
}

fn any_bytes_are_kept<S: Subject>(fresh: &mut dyn FnMut(u64) -> S) {
    let mut storage = open(&mut fresh(0));
    let long = vec![7; Key::BYTES_MAX];
    let keys: [&[u8]; 8] = [b"", b"\0", b"\0\0", b"a", b"a\0", b"\xff", b"\xff\xff", &long];
    let large = Bytes::from(vec![5; 1 << 20]);
    for keyspace in [0, 1, 256, u32::MAX] {
        let write = |(at, name): (usize, &&[u8])| Write::Record {
            key: Key::new(KeyspaceId::new(keyspace), Bytes::copy_from_slice(name)),
            record: Some(if at == 0 { large.clone() } else { vec![at as u8; at].into() }),
        };
        storage.write(&keys.iter().enumerate().map(write).collect::<Vec<_>>()).expect("written");
    }
    for keyspace in [0, 1, 256, u32::MAX] {
        let scanned = storage.scan(KeyspaceId::new(keyspace), b"", usize::MAX).expect("readable");
        let found: Vec<&[u8]> = scanned.records.iter().map(|(key, _)| &key[..]).collect();
        let mut sorted = keys.to_vec();
        sorted.sort_unstable();
        assert_eq!(found, sorted);
        assert_eq!(scanned.records[0].1, large);
    }
}

fn synced_survives<S: Subject>(fresh: &mut dyn FnMut(u64) -> S) {
    let mut subject = fresh(0);
    if !subject.survives() {
        return;
    }
    for round in 0..3 {
        let mut storage = open(&mut subject);
        let text = round.to_string();
        storage.write(&[set(1, &text, &text), state(1, &text)]).expect("written");
        storage.write(&[set(2, "k", &text)]).expect("written");
        storage.sync().expect("synced");
        drop(storage);
        subject.crash();
        let storage = open(&mut subject);
        let count = storage.scan(KeyspaceId::new(1), b"", usize::MAX).expect("readable").records.len();
        assert_eq!(count, round + 1);
        assert_eq!(storage.get(&key(2, "k")).expect("readable"), Some(text.clone().into()));
        assert_eq!(storage.recover().expect("readable").states, [(StateName(1), text.into())]);
    }
}

fn batches_survive_whole<S: Subject>(fresh: &mut dyn FnMut(u64) -> S) {
    for seed in 0..10 {
        let mut subject = fresh(seed);
        if !subject.survives() {
            return;
        }
        let mut storage = open(&mut subject);
        for round in 0..10 {
            let text = round.to_string();
            let batch: Vec<Write> = (0..20).map(|at| set(1, &at.to_string(), &text)).collect();
            storage.write(&batch).expect("written");
        }
        drop(storage);
        subject.crash();
        let scanned = open(&mut subject).scan(KeyspaceId::new(1), b"", usize::MAX).expect("readable");
        let first = scanned.records.first().map(|(_, record)| record.clone());
        assert!(scanned.records.iter().all(|(_, record)| Some(record) == first.as_ref()));
        assert!(scanned.records.len() == 20 || scanned.records.is_empty());
    }
}

fn scans_are_in_order<S: Subject>(fresh: &mut dyn FnMut(u64) -> S) {
    let mut storage = open(&mut fresh(0));
    for name in ["c", "a", "b", "ab"] {
        storage.write(&[set(1, name, name), set(2, name, "other")]).expect("written");
    }
    let scanned = storage.scan(KeyspaceId::new(1), b"ab", usize::MAX).expect("readable");
    let found: Vec<&[u8]> = scanned.records.iter().map(|(_, record)| &record[..]).collect();
    assert_eq!(found, [&b"ab"[..], b"b", b"c"]);
    assert!(scanned.ended, "what follows is another keyspace");
}

fn scans_keep_to_limits<S: Subject>(fresh: &mut dyn FnMut(u64) -> S) {
    let mut storage = open(&mut fresh(0));
    let batch: Vec<Write> = (10..30).map(|at| set(1, &at.to_string(), "12345678")).collect();
    storage.write(&batch).expect("written");
    let scan = |from: &[u8], bytes| storage.scan(KeyspaceId::new(1), from, bytes).expect("readable");
    assert_eq!(scan(b"", 0).records.len(), 1, "at least one, or nobody would get on");
    let some = scan(b"", 100);
    assert!((2..=10).contains(&some.records.len()) && !some.ended, "each takes ten bytes");
    assert_eq!(scan(b"29", 10).records.len(), 1);
    assert!(scan(b"29", 10).ended);
}

fn identity_survives<S: Subject>(fresh: &mut dyn FnMut(u64) -> S) {
    let mut subject = fresh(0);
    if !subject.survives() {
        return;
    }
    let first = identity(&open(&mut subject));
    for _ in 0..3 {
        subject.crash();
        assert_eq!(identity(&open(&mut subject)), first);
    }
}

fn identities_differ<S: Subject>(fresh: &mut dyn FnMut(u64) -> S) {
    let mut identities: Vec<StoreId> = (0..5).map(|seed| identity(&open(&mut fresh(seed)))).collect();
    identities.sort_unstable();
    identities.dedup();
    assert_eq!(identities.len(), 5);
}

fn identity(storage: &impl Storage) -> StoreId {
    storage.recover().expect("readable").store
}

fn open<S: Subject>(subject: &mut S) -> S::Storage {
    subject.open().expect("the storage opens")
}

fn key(keyspace: u32, name: &str) -> Key {
    Key::new(KeyspaceId::new(keyspace), name.as_bytes().to_vec())
}

fn set(keyspace: u32, name: &str, record: &str) -> Write {
    Write::Record { key: key(keyspace, name), record: Some(record.as_bytes().to_vec().into()) }
}

fn remove(keyspace: u32, name: &str) -> Write {
    Write::Record { key: key(keyspace, name), record: None }
}

fn state(name: u16, value: &str) -> Write {
    Write::State { name: StateName(name), value: value.as_bytes().to_vec().into() }
}

const LIVES: u64 = 100;
