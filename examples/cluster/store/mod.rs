//! The replicated state: keys and values, changed by batches of operations.

mod answer;
mod codec;
mod glob;
mod keyspace;
mod op;
mod query;
mod scan;
mod snapshot;

use std::cmp::Ordering;
use std::io;
use std::time::SystemTime;

use bytes::Bytes;
use quorate_raft::state_machine::{RestoreError, SnapshotWriter};
use quorate_raft::{ApplyContext, StateMachine};

pub use answer::{Answer, Found, Obstacle, Refused};
pub use codec::{BATCH_HEADER_BYTES, COMMAND_BYTES_MAX};
pub use glob::matches;
use keyspace::{Entry, Keyspace, NEVER};
pub use op::{Batch, Condition, Deadline, Expiry, Op, Previous};
pub use query::{Query, Unit};
pub use scan::{Page, SCAN_COUNT_MAX, SCAN_PAGE_BYTES};
pub use snapshot::SnapshotError;
use snapshot::View;

/// Keys and values, in the order of the keys' hashes.
///
/// Most comparisons end at the hash. Hash order also gives [`scan`](Store::scan) a numeric cursor that is
/// valid on every node and across restarts. A scan neither skips nor repeats a key that exists throughout.
///
/// Keys expire by the time that the leader stamps on each batch, so all replicas agree on which keys exist.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Store {
    keyspace: Keyspace,
    /// The store's clock: the stamp of the last batch, in Unix milliseconds.
    now: u64,
}

impl Store {
    /// The value of a key. Cloning it costs no copy.
    pub fn value(&self, key: &Bytes) -> Option<Bytes> {
        self.live(key).map(Entry::share)
    }

    /// How many keys there are, including expired ones that are not freed yet.
    pub const fn len(&self) -> usize {
        self.keyspace.len()
    }

    /// Whether there are no keys.
    pub const fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// How many keys have an expiry.
    pub fn expiring(&self) -> usize {
        self.keyspace.expiring()
    }

    /// Whether a sweep at `clock`, in Unix milliseconds, would free a key.
    pub fn has_expired_keys(&self, clock: u64) -> bool {
        self.keyspace.first_deadline() < clock
    }

    /// What the entries count against [`STORE_BYTES_MAX`], in bytes.
    pub const fn bytes(&self) -> u64 {
        self.keyspace.bytes
    }

    /// Executes a batch at `now`, in Unix milliseconds. A failed [`Op::Reserve`] gives the last answer.
    pub fn execute_batch(&mut self, Batch(ops): Batch, now: u64) -> Vec<Answer> {
        self.now = now;
        // Freeing a key for each operation keeps up with any rate of writes.
        self.keyspace.sweep(now, ops.len());
        let (mut answers, mut read_bytes) = (Vec::with_capacity(ops.len()), 0);
        for op in ops {
            let answer = match op {
                Op::Reserve(bytes) if !self.has_room(bytes) => {
                    answers.push(Answer::Full);
                    break;
                }
                Op::Read(_) if read_bytes >= READ_BYTES_MAX => Answer::ReadLimit,
                op => self.execute(op),
            };
            if let Answer::Found(found) = &answer {
                read_bytes += found.bytes();
            }
            answers.push(answer);
        }
        answers
    }

    fn execute(&mut self, op: Op) -> Answer {
        match op {
            Op::Set { key, value, condition, previous, expiry } => {
                self.set(&key, &value, condition, previous, expiry)
            }
            Op::SetMany(pairs) => self.set_many(&pairs),
            Op::Delete(keys) => Answer::Integer(keys.iter().filter(|key| self.delete(key)).count() as i64),
            Op::Add { key, delta } => self.add(&key, delta),
            Op::Append { key, value } => self.append(&key, &value),
            Op::Clear => {
                self.keyspace = Keyspace::default();
                Answer::Done
            }
            Op::Expire { key, deadline, condition, order } => {
                Answer::Integer(self.expire(&key, deadline, condition, order).into())
            }
            Op::Persist(key) => {
                let expires = self.deadline(&key) != NEVER;
                if expires {
                    self.keyspace.set_deadline(&key, NEVER);
                }
                Answer::Integer(expires.into())
            }
            Op::Read(query) => Answer::Found(query.find(self, self.now)),
            Op::Reserve(_) => Answer::Done,
            Op::Sweep => Answer::Integer(self.keyspace.sweep(self.now, SWEEP_KEYS_MAX) as i64),
        }
    }

    fn live(&self, key: &[u8]) -> Option<&Entry> {
        self.keyspace.get(key).filter(|entry| entry.deadline >= self.now)
    }

    fn deadline(&self, key: &[u8]) -> u64 {
        self.live(key).map_or(NEVER, |entry| entry.deadline)
    }

    fn has_room(&self, bytes: u64) -> bool {
        bytes <= STORE_BYTES_MAX.saturating_sub(self.bytes())
    }

    fn set(
        &mut self,
        key: &[u8],
        value: &[u8],
        condition: Condition,
        previous: Previous,
        expiry: Expiry,
    ) -> Answer {
        let old = self.live(key);
        let wanted = condition.holds(old.is_some());
        let answer = match (previous, old) {
            (Previous::Tell, Some(old)) => Answer::Value(old.share()),
            (Previous::Keep, _) if wanted => Answer::Done,
            _ => Answer::Absent,
        };
        if wanted && !self.put(key, value, expiry) { Answer::Full } else { answer }
    }

    // All or nothing: the space is counted as if every key were new, so that none is set when not all fit.
    fn set_many(&mut self, pairs: &[(Bytes, Bytes)]) -> Answer {
        if !self.has_room(pairs.iter().map(|(key, value)| cost(key.len(), value.len())).sum()) {
            return Answer::Full;
        }
        pairs.iter().for_each(|(key, value)| self.keyspace.insert(key, value, NEVER));
        Answer::Done
    }

    fn delete(&mut self, key: &[u8]) -> bool {
        self.keyspace.remove(key).is_some_and(|entry| entry.deadline >= self.now)
    }

    fn add(&mut self, key: &[u8], delta: i64) -> Answer {
        let Some(old) = self.live(key).map_or(Some(0), |entry| integer(entry.value())) else {
            return Answer::NotInteger;
        };
        let Some(sum) = old.checked_add(delta) else { return Answer::Overflow };
        if self.put(key, sum.to_string().as_bytes(), Expiry::Keep) {
            Answer::Integer(sum)
        } else {
            Answer::Full
        }
    }

    fn append(&mut self, key: &[u8], suffix: &[u8]) -> Answer {
        let old = self.live(key).map(Entry::value).unwrap_or_default();
        if old.len() + suffix.len() > VALUE_BYTES_MAX {
            return Answer::TooLong;
        }
        let value = [old, suffix].concat();
        if self.put(key, &value, Expiry::Keep) { Answer::Integer(value.len() as i64) } else { Answer::Full }
    }

    fn expire(
        &mut self,
        key: &[u8],
        deadline: Deadline,
        condition: Condition,
        order: Option<Ordering>,
    ) -> bool {
        let Some(old) = self.live(key).map(|entry| entry.deadline) else { return false };
        let new = deadline.resolve(self.now);
        if !condition.holds(old != NEVER) || order.is_some_and(|order| new.cmp(&old) != order) {
            return false;
        }
        if new <= self.now {
            self.keyspace.remove(key);
        } else {
            self.keyspace.set_deadline(key, new);
        }
        true
    }

    /// Stores the value, unless that would exceed the space; then nothing changes.
    fn put(&mut self, key: &[u8], value: &[u8], expiry: Expiry) -> bool {
        let freed = self.keyspace.get(key).map_or(0, Entry::cost);
        if !self.has_room(cost(key.len(), value.len()).saturating_sub(freed)) {
            return false;
        }
        let deadline = match expiry {
            Expiry::Never => NEVER,
            Expiry::Keep => self.deadline(key),
            Expiry::Set(deadline) => deadline.resolve(self.now),
        };
        self.keyspace.insert(key, value, deadline);
        true
    }
}

impl StateMachine for Store {
    type Command = Batch;
    type Response = Vec<Answer>;

    fn apply(&mut self, batch: Vec<Batch>) -> Vec<Vec<Answer>> {
        batch.into_iter().map(|ops| self.execute_batch(ops, self.now)).collect()
    }

    fn uses_time(&self) -> bool {
        true
    }

    fn apply_with(&mut self, batch: Vec<Batch>, context: &[ApplyContext]) -> Vec<Vec<Answer>> {
        let stamped = batch.into_iter().zip(context);
        stamped.map(|(ops, context)| self.execute_batch(ops, unix_millis(context.time()))).collect()
    }

    fn snapshot(&self) -> Bytes {
        self.snapshot_writer().into_bytes().expect("writing to memory cannot fail")
    }

    fn snapshot_writer(&self) -> SnapshotWriter {
        let view = View::of(self);
        SnapshotWriter::new(move |out| view.write(out))
    }

    fn restore(&mut self, snapshot: Bytes) -> Result<(), RestoreError> {
        *self = snapshot::read(&snapshot[..])?;
        Ok(())
    }

    fn restore_from(&mut self, snapshot: &mut dyn io::Read) -> Result<(), RestoreError> {
        // The old state goes first, so that there are never two. A failed restore stops the node anyway.
        *self = Self::default();
        *self = snapshot::read(snapshot)?;
        Ok(())
    }
}

/// A decimal integer as Redis reads it: no plus sign, no leading zero, no space, not "-0".
pub fn integer(text: &[u8]) -> Option<i64> {
    let digits = text.strip_prefix(b"-").unwrap_or(text);
    let canonical = match digits {
        [b'0'] => digits.len() == text.len(),
        [first, ..] => *first != b'0' && digits.iter().all(u8::is_ascii_digit),
        [] => false,
    };
    if !canonical {
        return None;
    }
    std::str::from_utf8(text).ok()?.parse().ok()
}

/// This machine's wall clock, in Unix milliseconds. The state machine never reads it.
#[expect(clippy::disallowed_methods, reason = "Redis defines expiry by the wall clock")]
pub fn wall_clock() -> u64 {
    unix_millis(SystemTime::now())
}

fn unix_millis(time: SystemTime) -> u64 {
    time.duration_since(SystemTime::UNIX_EPOCH).map_or(0, |since| since.as_millis() as u64)
}

fn cost(key_len: usize, value_len: usize) -> u64 {
    (key_len + value_len) as u64 + ENTRY_BYTES
}

/// The longest key, in bytes.
pub const KEY_BYTES_MAX: usize = 64 << 10;
/// The longest value, in bytes: with a key of the greatest length it still fits in a command of 1 MiB.
pub const VALUE_BYTES_MAX: usize = (1 << 20) - KEY_BYTES_MAX - 1024;
/// How much the store holds, in bytes: keys, values and [`ENTRY_BYTES`] for each entry. It is the same on
/// every node, since each must come to the same answer.
pub const STORE_BYTES_MAX: u64 = 1 << 30;
/// What an entry counts beside its key and value, in bytes: handle, hash, deadline and index.
pub const ENTRY_BYTES: u64 = 96;
/// How much the reads of one transaction may return, in bytes. Each replica holds the results for a moment.
pub const READ_BYTES_MAX: usize = 256 << 20;
/// How many expired keys one [`Op::Sweep`] frees.
pub const SWEEP_KEYS_MAX: usize = 4096;

#[cfg(test)]
mod tests;
