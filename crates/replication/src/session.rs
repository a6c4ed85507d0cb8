//! Sessions: what a client has seen, in a token that stays small.

mod context;
mod forgotten;
mod version;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_clocks::{HybridStamp, VersionVector};
use quorate_core::StoreId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::forgotten::Forgotten;
use self::version::VersionOf;
use crate::key::Key;
use crate::operation::Seen;
use crate::version::Stamp;
use crate::wire::{Reader, WireError};

/// What a session has seen and written. Hand it in with each operation of the session, and keep the one that comes back;
/// give it to another process to have the session go on there, or to make that process's operations follow.
///
/// With it, at whatever level, a session reads its writes, never reads backwards, and its writes follow each other and
/// what it has read (Terry et al. 1994, "Session Guarantees for Weakly Consistent Replicated Data"): a read that finds an
/// owner behind goes on to others until it finds what the session has seen, or fails with
/// [`Error::Behind`](crate::Error::Behind). Values carry what their writer's session had seen, and readers take that
/// over, so that causes are seen before effects across keys (Bailis et al. 2013, "Bolt-on Causal Consistency").
///
/// A version that was seen longer ago than [`Config::tombstones_after`](crate::Config::tombstones_after) is given up if a quorum of
/// owners answers without it, for it may have been deleted, and the deletion removed. So is one that never reached a quorum, because its
/// owner is away, has lost its disk, or was silent while the members changed: the session may then read an older value.
/// That is so at any level, for a quorum read, too, can see
/// what a single owner has, unless all reads and writes are at quorums, with [`Repair::Blocking`](crate::Repair::Blocking).
///
/// It holds causal and last-writer keys alone: registers are linearizable, and need no token.
///
/// # Size
///
/// At most [`ENTRIES_MAX`](Self::ENTRIES_MAX) keys, of 37 bytes for a last-writer key, and for a causal one of 15 and 24 for each
/// store that has ever written it: a node on [`MemoryStorage`](crate::MemoryStorage) has a new store at each start, and those of
/// before are remembered as long as the key. A key that all owners are known to have is left out: the node that
/// has carried out an operation learns that soon after it, and leaves the key out of the token of the next one.
///
/// # What it costs
///
/// When more keys are needed, one is forgotten, if possible one that a quorum is known to have. What is left of forgotten keys is a
/// mark of 68 bytes for all of them. A read in the session of a key that was forgotten, even if it is named again by now,
/// or that the mark can't tell from one (one in a hundred, if 20 were forgotten; most, if 200), asks a
/// [quorum](crate::Level::Quorum), whatever its level; or
/// [all owners](crate::Level::All), if no quorum was known to have the key. While too few of them can be reached, such reads fail. That
/// is passed on: who reads in a session what was written in one takes its keys over, and its mark. The mark is dropped when nothing was
/// forgotten for as long as [`Config::tombstones_after`](crate::Config::tombstones_after). By then all owners have what was
/// written, unless the only one that had it was away for longer, or has lost its disk.
///
/// Writes in a session are done at their own level. A causal value that follows a version of its key from beyond that time, which the
/// owners that answer lack, is read by sessions from a quorum.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Token {
    pub(crate) dependencies: Dependencies,
}

impl Token {
    /// The most keys that it names.
    pub const ENTRIES_MAX: usize = 16;

    /// A session that has seen nothing.
    pub fn new() -> Self {
        Self::default()
    }

    /// In bytes, of which `from_bytes` makes it again.
    pub fn to_bytes(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(VERSION);
        self.dependencies.write_to(&mut out);
        out.freeze()
    }

    /// Reads [`to_bytes`](Self::to_bytes) back.
    ///
    /// # Errors
    ///
    /// If the bytes are not a token.
    pub fn from_bytes(bytes: impl Into<Bytes>) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes.into());
        match reader.u8()? {
            VERSION => {}
            other => return Err(WireError::Version(other)),
        }
        let dependencies = Dependencies::read_from(&mut reader)?;
        reader.finish()?;
        Ok(Self { dependencies })
    }

    /// Adds what another session has seen.
    pub fn merge(&mut self, other: &Self) {
        self.dependencies.merge(&other.dependencies);
    }
}

/// Versions of keys that must be seen by whoever has seen what depends on them.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub struct Dependencies {
    /// By key, each once.
    entries: Vec<Entry>,
    /// What else was seen, if there was too much to name it.
    forgotten: Option<Box<Forgotten>>,
    /// The latest stamp that was seen, of whatever key: what follows must be stamped later.
    latest: HybridStamp,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct Entry {
    key: u64,
    /// When it was seen, in seconds since the start of 1970.
    when: u32,
    /// Whether a quorum is known to have it.
    settled: bool,
    version: VersionOf,
}

/// How a key that a session may have forgotten must be read.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(crate) enum Floor {
    /// As it likes.
    #[default]
    Any,
    /// From a quorum.
    Quorum,
    /// From all owners.
    All,
}

impl Dependencies {
    /// How a key must be read to find what was forgotten of it.
    pub(crate) fn floor(&self, key: &Key) -> Floor {
        self.forgotten.as_ref().map_or(Floor::Any, |forgotten| forgotten.floor(hash(key)))
    }

    /// What was forgotten longer ago than this need not be looked for any more.
    pub(crate) fn forget_before(&mut self, when: u32) {
        self.forgotten = self.forgotten.take().filter(|forgotten| forgotten.when >= when);
    }

    /// The hashes of the keys that are named.
    pub(crate) fn keys(&self) -> Vec<u64> {
        self.entries.iter().map(|entry| entry.key).collect()
    }

    /// Takes note of how many owners have a version, or a later one. It need not be one that is named.
    pub(crate) fn settle(&mut self, key: &Key, seen: &Seen, settled: Settled) {
        let (hash, Some(version)) = (hash(key), VersionOf::of(seen)) else { return };
        let is_within = |entry: &Entry| entry.key == hash && entry.version.is_within(&version);
        match settled {
            Settled::Somewhere => {}
            Settled::Quorum => {
                let entries = self.entries.iter_mut().filter(|entry| is_within(entry));
                entries.for_each(|entry| entry.settled = true);
            }
            Settled::Everywhere => self.entries.retain(|entry| !is_within(entry)),
        }
    }

    /// Whether a further key that no quorum is known to have would not find room.
    pub(crate) fn is_full(&self) -> bool {
        self.entries.len() >= Token::ENTRIES_MAX && self.entries.iter().all(|entry| !entry.settled)
    }

    /// The version of a key that must be seen.
    pub(crate) fn seen(&self, key: &Key) -> Option<Seen> {
        let hash = hash(key);
        self.entries.iter().find(|entry| entry.key == hash).map(|entry| match &entry.version {
            VersionOf::Stamp(stamp) => Seen::Stamp(*stamp),
            VersionOf::Dots(dots) => {
                let vector = VersionVector::from_counts(dots.iter().copied());
                Seen::Dots(Box::new(vector.unwrap_or_default()))
            }
        })
    }

    /// What follows must be stamped later than this.
    pub(crate) fn latest(&self) -> HybridStamp {
        self.latest
    }

    /// What comes next must be stamped later than this.
    pub(crate) fn follow(&mut self, stamp: HybridStamp) {
        self.latest = self.latest.max(stamp);
    }

    /// What they are of has a later stamp, which says as much.
    pub(crate) fn without_latest(self) -> Self {
        Self { latest: HybridStamp::default(), ..self }
    }

    /// Whether what was seen of a key was seen before this, so that it may have been deleted, and the deletion removed.
    pub(crate) fn is_before(&self, key: &Key, when: u32) -> bool {
        let hash = hash(key);
        self.entries.iter().any(|entry| entry.key == hash && entry.when < when)
    }

    /// No version of this key need be seen any more.
    pub(crate) fn forget(&mut self, key: &Key) {
        let hash = hash(key);
        self.entries.retain(|entry| entry.key != hash);
    }

    /// Takes note that a version of a key was seen or written just now.
    pub(crate) fn add(&mut self, key: &Key, seen: &Seen, settled: Settled, when: u32) {
        if let Seen::Stamp(stamp) = seen {
            self.latest = self.latest.max(stamp.hybrid);
        }
        if settled == Settled::Everywhere {
            // Whoever is asked has it, or something newer.
            return self.settle(key, seen, settled);
        }
        let Some(version) = VersionOf::of(seen) else { return };
        let key = hash(key);
        self.insert(Entry { key, when, settled: settled == Settled::Quorum, version });
        self.make_room(key, Source::Own);
    }

    /// Adds what something else depends on.
    pub(crate) fn merge(&mut self, other: &Self) {
        if let Some(forgotten) = &other.forgotten {
            self.forgotten.get_or_insert_default().merge(forgotten);
        }
        self.latest = self.latest.max(other.latest);
        for entry in &other.entries {
            self.insert(entry.clone());
            self.make_room(entry.key, Source::Other);
        }
    }

    fn insert(&mut self, entry: Entry) {
        match self.entries.binary_search_by_key(&entry.key, |known| known.key) {
            Ok(at) => {
                let known = &mut self.entries[at];
                known.settled = match (
                    entry.version.is_within(&known.version),
                    known.version.is_within(&entry.version),
                ) {
                    // The same version: whoever knows that it is settled is right.
                    (true, true) => known.settled || entry.settled,
                    (true, false) => known.settled,
                    (false, true) => entry.settled,
                    (false, false) => known.settled && entry.settled,
                };
                known.when = known.when.max(entry.when);
                known.version.join(entry.version);
            }
            Err(at) => self.entries.insert(at, entry),
        }
    }

    /// Forgets a key if there is one too many, now that `newest` was added.
    fn make_room(&mut self, newest: u64, source: Source) {
        while self.entries.len() > Token::ENTRIES_MAX {
            // What the session has just seen is the likeliest to be asked for, and what was seen longest ago the least.
            let first = (0..self.entries.len()).min_by_key(|at| {
                let entry = &self.entries[*at];
                let is_newest = entry.key == newest;
                let is_last = is_newest && source == Source::Own;
                (is_last, !entry.settled, entry.when, !is_newest)
            });
            let Entry { key, when, settled, .. } = self.entries.remove(first.unwrap_or(0));
            self.forgotten.get_or_insert_default().add(key, settled, when);
        }
    }

    pub(crate) fn write_to(&self, out: &mut BytesMut) {
        let has_latest = self.latest != HybridStamp::default();
        let forgotten = if self.forgotten.is_some() { FORGOTTEN } else { 0 };
        out.put_u8(forgotten | if has_latest { LATEST } else { 0 });
        if has_latest {
            out.put_u64_le(self.latest.as_u64());
        }
        if let Some(forgotten) = &self.forgotten {
            forgotten.write_to(out);
        }
        out.put_u8(self.entries.len() as u8);
        for entry in &self.entries {
            out.put_u64_le(entry.key);
            out.put_u32_le(entry.when);
            let dots = if let VersionOf::Dots(_) = entry.version { 2 } else { 0 };
            out.put_u8(dots | u8::from(entry.settled));
            match &entry.version {
                VersionOf::Stamp(stamp) => {
                    out.put_u64_le(stamp.hybrid.as_u64());
                    out.put_u128_le(stamp.store.get());
                }
                VersionOf::Dots(dots) => {
                    out.put_u16_le(dots.len() as u16);
                    for (store, count) in dots {
                        out.put_u128_le(store.get());
                        out.put_u64_le(*count);
                    }
                }
            }
        }
    }

    pub(crate) fn read_from(reader: &mut Reader) -> Result<Self, WireError> {
        let flags = reader.u8()?;
        if flags & !(LATEST | FORGOTTEN) != 0 {
            return Err(WireError::Field("dependencies"));
        }
        let latest = if flags & LATEST == 0 { 0 } else { reader.u64()? };
        if flags & LATEST != 0 && latest == 0 {
            return Err(WireError::Field("latest stamp"));
        }
        let has_forgotten = flags & FORGOTTEN != 0;
        let forgotten = has_forgotten.then(|| Forgotten::read_from(reader)).transpose()?.map(Box::new);
        let count = usize::from(reader.u8()?);
        if count > Token::ENTRIES_MAX {
            return Err(WireError::Field("number of dependencies"));
        }
        let mut entries: Vec<Entry> = Vec::with_capacity(count);
        for _ in 0..count {
            let key = reader.u64()?;
            if entries.last().is_some_and(|last| last.key >= key) {
                return Err(WireError::Field("order of dependencies"));
            }
            let (when, flags) = (reader.u32()?, reader.u8()?);
            let version = match flags & !1 {
                0 => VersionOf::Stamp(Stamp {
                    hybrid: HybridStamp::from_u64(reader.u64()?),
                    store: StoreId::new(reader.u128()?),
                }),
                2 => VersionOf::Dots(read_dots(reader)?),
                _ => return Err(WireError::Field("dependency")),
            };
            entries.push(Entry { key, when, settled: flags & 1 == 1, version });
        }
        Ok(Self { entries, forgotten, latest: HybridStamp::from_u64(latest) })
    }
}

fn read_dots(reader: &mut Reader) -> Result<Vec<(StoreId, u64)>, WireError> {
    let count = usize::from(reader.u16()?);
    let mut dots: Vec<(StoreId, u64)> = Vec::with_capacity(reader.room_for(count, 24)?);
    for _ in 0..count {
        let dot = (StoreId::new(reader.u128()?), reader.u64()?);
        if dots.last().is_some_and(|last| last.0 >= dot.0) || dot.1 == 0 {
            return Err(WireError::Field("dots"));
        }
        dots.push(dot);
    }
    VersionVector::from_counts(dots.iter().copied()).map_err(|_| WireError::Field("dots"))?;
    Ok(dots)
}

/// Who has seen a version.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    /// The session.
    Own,
    /// Another one, which has written what this one has read.
    Other,
}

/// How many owners are known to have a version.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Settled {
    /// One, or some.
    Somewhere,
    /// A quorum.
    Quorum,
    /// All.
    Everywhere,
}

pub(crate) fn hash(key: &Key) -> u64 {
    xxh3_64_with_seed(&key.bytes, u64::from(key.keyspace.get()) | 1 << 63)
}

const VERSION: u8 = 1;
/// That the latest stamp follows.
const LATEST: u8 = 0x10;
/// That the mark of forgotten keys follows.
const FORGOTTEN: u8 = 1;

#[cfg(test)]
mod tests;
