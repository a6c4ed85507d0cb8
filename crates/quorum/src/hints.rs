//! For custom drivers: the hinted-handoff queue, which keeps its hints in the node's storage.

#[cfg(feature = "driver")]
pub(crate) mod keyspace;
mod stored;
#[cfg(feature = "wal")]
mod wal;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt;
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::{NodeId, Time};
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::{Reader, ReaderExt};
use quorate_storage::{Key, KeyspaceId, Storage, StorageError};

use self::stored::StoredHints;
#[cfg(feature = "wal")]
pub use self::wal::HintsOnDisk;
use crate::types::config::HintLimits;
pub use crate::types::io::Delivery;
use crate::types::io::HintId;

/// The hinted-handoff queue, for custom drivers. [`Store`](crate::Store) has one built in.
///
/// It stores hints from [`Output::KeepHint`](crate::protocol::Output::KeepHint) and schedules them for
/// [`Input::Replay`](crate::protocol::Input::Replay) within [`HintLimits`]. It probes a replica with one
/// hint, then replays at the configured rate. A rejected hint is retried after five minutes, or dropped if
/// its space is needed.
///
/// Pass each method the storage on which the queue was opened. `now` is the node's monotonic time. `wall` is
/// the wall clock, which measures a hint's age across restarts.
#[doc(alias("hinted handoff", "Shelf"))]
pub struct HintQueue {
    stored: StoredHints,
    limits: HintLimits,
    targets: BTreeMap<NodeId, TargetQueue>,
    /// Hints in flight, and their positions.
    in_flight: BTreeMap<HintId, (NodeId, u64)>,
    /// The ID of the latest replay.
    last: u64,
    /// The first index of a new queue. It exceeds all earlier ones, so that a late reply matches no other
    /// hint.
    next: u64,
    /// Whether the storage has failed. No hint is stored afterwards.
    has_failed: bool,
    /// The last sync found the disk full. More appends would use up the space that removals need.
    is_full: bool,
    expired: u64,
    delivered: u64,
}

/// The hints for one target, oldest first.
#[derive(Debug, Default)]
struct TargetQueue {
    /// The index of the first hint.
    first: u64,
    hints: VecDeque<QueuedHint>,
    /// The index of the first hint that was never replayed.
    unsent: u64,
    /// The hints whose replay failed, with their retry times.
    retries: BTreeSet<(Time, u64)>,
    /// The number of undelivered hints.
    left: usize,
    /// The index below which the stored hints were removed.
    trimmed: u64,
    /// The hints' stored size, including delivered hints that follow undelivered ones.
    bytes: u64,
    in_flight: usize,
    /// Whether the target answered the latest replay.
    is_reached: bool,
    /// When the rate limit and the backoff allow the next replay.
    replay_at: Time,
    backoff: Duration,
}

#[derive(Debug)]
struct QueuedHint {
    /// The wall-clock time at which the hint was stored.
    at: Time,
    bytes: u64,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Waiting,
    InFlight,
    Refused,
    Done,
}

/// A hint that is due for replay, with the fields of [`Input::Replay`](crate::protocol::Input::Replay).
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Due {
    /// The ID to pass to [`HintQueue::replayed`].
    pub id: HintId,
    /// The target replica.
    pub owner: NodeId,
    /// The key.
    pub key: Key,
    /// The record.
    pub record: Bytes,
}

impl HintQueue {
    /// Opens the queue whose hints are in `keyspace`, which the application must not use.
    ///
    /// # Errors
    ///
    /// Fails if the storage fails.
    pub fn open(
        storage: &mut dyn Storage,
        keyspace: KeyspaceId,
        limits: HintLimits,
    ) -> Result<Self, StorageError> {
        let (stored, entries) = StoredHints::open(storage, keyspace)?;
        let mut targets: BTreeMap<NodeId, TargetQueue> = BTreeMap::new();
        for (owner, index, bytes) in entries {
            let queue = targets.entry(owner).or_default();
            if queue.hints.is_empty() {
                queue.first = index;
                queue.unsent = index;
                queue.trimmed = index;
            }
            // An unreadable hint is dropped when it is due.
            let before = queue.hints.back().map_or(Time::ZERO, |hint| hint.at);
            let at = Hint::decode(&bytes).map_or(before, |hint| hint.at);
            queue.push(at, bytes.len() as u64);
        }
        let next = targets.values().map(TargetQueue::end).max().unwrap_or(0);
        Ok(Self {
            stored,
            limits,
            targets,
            in_flight: BTreeMap::new(),
            last: 0,
            next,
            has_failed: false,
            is_full: false,
            expired: 0,
            delivered: 0,
        })
    }

    /// The number of undelivered hints.
    pub fn len(&self) -> usize {
        self.targets.values().map(|queue| queue.left).sum()
    }

    /// The number of hints that expired undelivered since startup.
    pub fn expired(&self) -> u64 {
        self.expired
    }

    /// The number of hints that were delivered since startup.
    pub fn delivered(&self) -> u64 {
        self.delivered
    }

    /// Whether the queue is empty.
    pub fn is_empty(&self) -> bool {
        self.targets.is_empty()
    }

    /// Stores a hint, which is durable after [`sync`](Self::sync). Returns `false` if there is no space or
    /// the storage failed earlier.
    ///
    /// # Errors
    ///
    /// Fails if the storage fails. The hint is not stored.
    pub fn keep(
        &mut self,
        storage: &mut dyn Storage,
        wall: Time,
        owner: NodeId,
        key: &Key,
        record: &Bytes,
    ) -> Result<bool, StorageError> {
        let bytes = Hint { at: wall, key: key.clone(), record: record.clone() }.encode();
        let room = self.limits.bytes_max.checked_sub(bytes.len() as u64);
        let Some(room) = room else { return Ok(false) };
        if self.has_failed {
            return Ok(false);
        }
        if self.is_full {
            match self.sync(storage) {
                Err(StorageError::Full) => return Ok(false),
                synced => synced?,
            }
        }
        if let Some(queue) = self.targets.get_mut(&owner) {
            let has_room = queue.make_room(room, &mut self.stored, storage, owner);
            if !has_room.inspect_err(|_| self.has_failed = true)? {
                return Ok(false);
            }
        }
        let index = self.targets.get(&owner).map_or(self.next, TargetQueue::end);
        self.stored.append(owner, index, bytes.clone());
        self.next = self.next.max(index + 1);
        let queue = self.targets.entry(owner).or_default();
        if queue.hints.is_empty() {
            queue.first = index;
            queue.unsent = index;
            queue.trimmed = index;
        }
        queue.push(wall, bytes.len() as u64);
        Ok(true)
    }

    /// Makes earlier changes durable.
    ///
    /// # Errors
    ///
    /// Fails if the storage fails. Treat hints since the last sync as not stored. After any error other than a
    /// full disk, the queue accepts no more hints.
    pub fn sync(&mut self, storage: &mut dyn Storage) -> Result<(), StorageError> {
        // A full disk may have room again.
        let synced = self.stored.flush(storage).and_then(|()| storage.sync());
        self.is_full = matches!(synced, Err(StorageError::Full));
        synced.inspect_err(|_| self.has_failed |= !self.is_full)
    }

    /// Drops expired hints and returns those to replay now. Call it about every 100 ms. Hints that are not
    /// due add no cost.
    ///
    /// # Errors
    ///
    /// Fails if the storage fails.
    pub fn due(
        &mut self,
        storage: &mut dyn Storage,
        now: Time,
        wall: Time,
    ) -> Result<Vec<Due>, StorageError> {
        if self.has_failed {
            return Ok(Vec::new());
        }
        self.collect_due(storage, now, wall).inspect_err(|_| self.has_failed = true)
    }

    /// Writes the buffered hints without a sync. A full disk is left to the sync that follows.
    #[cfg(feature = "driver")]
    pub(crate) fn flush(&mut self, storage: &mut dyn Storage) -> Result<(), StorageError> {
        match self.stored.flush(storage) {
            Err(StorageError::Full) => Ok(()),
            flushed => flushed.inspect_err(|_| self.has_failed = true),
        }
    }

    fn collect_due(
        &mut self,
        storage: &mut dyn Storage,
        now: Time,
        wall: Time,
    ) -> Result<Vec<Due>, StorageError> {
        let mut due = Vec::new();
        for (owner, queue) in &mut self.targets {
            // Expired hints could restore a value whose tombstone has been purged.
            while queue.hints.front().is_some_and(|hint| hint.at + self.limits.life <= wall) {
                let left = queue.left;
                queue.done(queue.first);
                self.expired += (left - queue.left) as u64;
                queue.drop_done();
            }
            // One hint probes a target that may be down. Only a target that answers gets many at once.
            let window = if queue.is_reached { WINDOW } else { 1 };
            while queue.in_flight < window && queue.replay_at <= now + POLL_INTERVAL {
                let Some(index) = queue.next(now) else { break };
                let bytes = self.stored.read(storage, *owner, index)?;
                let Some(Hint { key, record, .. }) = bytes.and_then(|bytes| Hint::decode(&bytes).ok()) else {
                    queue.done(index);
                    continue;
                };
                let Some(hint) = queue.hint(index) else { continue };
                hint.state = State::InFlight;
                let pause = hint.bytes * 1_000_000_000 / self.limits.bytes_per_second;
                queue.in_flight += 1;
                queue.replay_at = queue.replay_at.max(now) + Duration::from_nanos(pause);
                self.last += 1;
                let id = HintId(self.last);
                self.in_flight.insert(id, (*owner, index));
                due.push(Due { id, owner: *owner, key, record });
            }
            queue.drop_done();
            queue.trim(&mut self.stored, storage, *owner)?;
        }
        self.targets.retain(|_, queue| !queue.hints.is_empty());
        Ok(due)
    }

    /// Records the result of a replay.
    pub fn replayed(&mut self, now: Time, id: HintId, delivery: Delivery) {
        let Some((owner, index)) = self.in_flight.remove(&id) else { return };
        let Some(queue) = self.targets.get_mut(&owner) else { return };
        queue.in_flight = queue.in_flight.saturating_sub(1);
        queue.is_reached = delivery != Delivery::Unanswered;
        if queue.is_reached {
            queue.backoff = Duration::ZERO;
        } else {
            // Hints that fail together count as one failure.
            let factor = if queue.in_flight == 0 { 2 } else { 1 };
            queue.backoff = (queue.backoff * factor).clamp(BACKOFF_MIN, BACKOFF_MAX);
            queue.replay_at = queue.replay_at.max(now + queue.backoff);
        }
        let Some(hint) = queue.hint(index).filter(|hint| hint.state == State::InFlight) else { return };
        match delivery {
            Delivery::Done => {
                queue.done(index);
                self.delivered += 1;
            }
            Delivery::Refused => {
                hint.state = State::Refused;
                queue.retries.insert((now + REFUSED_PAUSE, index));
            }
            Delivery::Unanswered => {
                hint.state = State::Waiting;
                queue.retries.insert((now, index));
            }
        }
    }
}

impl TargetQueue {
    /// The index of the next hint.
    fn end(&self) -> u64 {
        self.first + self.hints.len() as u64
    }

    fn hint(&mut self, index: u64) -> Option<&mut QueuedHint> {
        self.hints.get_mut(index.checked_sub(self.first)? as usize)
    }

    fn push(&mut self, at: Time, bytes: u64) {
        // Earlier hints are at least as old, whatever the wall clock showed then.
        for earlier in self.hints.iter_mut().rev().take_while(|earlier| earlier.at > at) {
            earlier.at = at;
        }
        self.hints.push_back(QueuedHint { at, bytes, state: State::Waiting });
        self.bytes += bytes;
        self.left += 1;
    }

    /// The next hint to replay. They take turns, so that an undeliverable one does not block the others.
    fn next(&mut self, now: Time) -> Option<u64> {
        if self.unsent < self.end() {
            self.unsent += 1;
            return Some(self.unsent - 1);
        }
        while self.retries.first().is_some_and(|(at, _)| *at <= now) {
            let (_, index) = self.retries.pop_first()?;
            if self.hint(index).is_some_and(|hint| hint.state != State::Done) {
                return Some(index);
            }
        }
        None
    }

    fn done(&mut self, index: u64) {
        if let Some(hint) = self.hint(index).filter(|hint| hint.state != State::Done) {
            hint.state = State::Done;
            self.left -= 1;
        }
    }

    /// Removes the finished hints at the front.
    fn drop_done(&mut self) {
        while let Some(hint) = self.hints.front().filter(|hint| hint.state == State::Done) {
            self.bytes -= hint.bytes;
            self.first += 1;
            self.hints.pop_front();
        }
        self.unsent = self.unsent.max(self.first);
    }

    fn trim(
        &mut self,
        stored: &mut StoredHints,
        storage: &mut dyn Storage,
        owner: NodeId,
    ) -> Result<(), StorageError> {
        if self.trimmed == self.first {
            return Ok(());
        }
        self.trimmed = self.first;
        stored.remove_before(storage, owner, self.first)
    }

    /// Drops refused hints at the front as needed. Returns whether the size limit is then met.
    fn make_room(
        &mut self,
        bytes: u64,
        stored: &mut StoredHints,
        storage: &mut dyn Storage,
        owner: NodeId,
    ) -> Result<bool, StorageError> {
        self.drop_done();
        while self.bytes > bytes && self.hints.front().is_some_and(|hint| hint.state == State::Refused) {
            self.done(self.first);
            self.drop_done();
        }
        self.trim(stored, storage, owner)?;
        Ok(self.bytes <= bytes)
    }
}

impl fmt::Debug for HintQueue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HintQueue").field("hints", &self.len()).field("owners", &self.targets.len()).finish()
    }
}

/// A stored hint: its wall-clock time, key and record.
#[derive(Clone, PartialEq, Eq, Debug)]
struct Hint {
    at: Time,
    key: Key,
    record: Bytes,
}

impl Hint {
    fn encode(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(17 + self.key.bytes.len() + self.record.len());
        out.put_u8(VERSION);
        out.put_u64_le(self.at.as_nanos());
        out.put_u32_le(self.key.keyspace.get());
        out.put_u32_le(self.key.bytes.len() as u32);
        out.put_slice(&self.key.bytes);
        out.put_slice(&self.record);
        out.freeze()
    }

    fn decode(bytes: &Bytes) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes.clone());
        match reader.u8()? {
            VERSION => {}
            other => return Err(WireError::Version(other)),
        }
        let at = Time::from_nanos(reader.u64()?);
        let keyspace = KeyspaceId::new(reader.u32()?);
        let length = reader.length()?;
        let key = Key::new(keyspace, reader.bytes(length)?);
        Ok(Self { at, key, record: reader.rest() })
    }
}

const VERSION: u8 = 1;
/// The maximum number of hints in flight to one target.
const WINDOW: usize = 64;
/// The approximate interval between calls of [`HintQueue::due`].
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The initial and the maximum backoff for an unreachable target.
const BACKOFF_MIN: Duration = Duration::from_millis(500);
const BACKOFF_MAX: Duration = Duration::from_secs(30);
/// The retry delay of a refused hint. Its target may be given the keyspace or other limits meanwhile.
const REFUSED_PAUSE: Duration = Duration::from_secs(300);
