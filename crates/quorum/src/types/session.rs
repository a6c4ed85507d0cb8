//! Session guarantees, tracked in a token of at most 16 keys.

mod context;
mod forgotten;
#[cfg(test)]
mod frozen;
mod version;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_clocks::VersionVector;
use quorate_clocks::hybrid::HybridStamp;
use quorate_core::StoreId;
use quorate_storage::Key;
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(crate) use self::forgotten::Floor;
use self::forgotten::Forgotten;
use self::version::VersionOf;
use crate::types::version::{Seen, Stamp};

/// A session token: the versions that a client has read and written.
///
/// Pass it with each operation and keep the returned one; `Session` does this for you. Send it to another
/// process to continue the session there. It covers causal and last-writer-wins keys only.
///
/// ```
/// use quorate_quorum::session::Token;
///
/// let token = Token::new();
/// let cookie = token.to_bytes();
/// assert_eq!(Token::from_bytes(cookie)?, token);
/// # Ok::<(), quorate_quorum::error::WireError>(())
/// ```
///
/// # Guarantees
///
/// Within the limits below, a session has read-your-writes, monotonic reads, monotonic writes and
/// writes-follow-reads at any consistency level (Terry et al. 1994, "Session Guarantees for Weakly Consistent
/// Replicated Data"). A read that finds a stale replica tries others, or fails with
/// [`Error::Behind`](crate::error::Error::Behind).
///
/// Values carry their writer's dependencies and readers inherit them, which gives causal order across keys
/// (Bailis et al. 2013, "Bolt-on Causal Consistency").
///
/// # Limits
///
/// - A version can vanish: its key is deleted and the tombstone purged, or the only replica that held it
///   loses its disk. Reads fail with `Behind` until the version is older than
///   [`HintLimits::life`](crate::config::HintLimits::life). After that, they succeed if a quorum was known to
///   hold it, and otherwise fail once with [`Error::SessionExpired`](crate::error::Error::SessionExpired).
/// - Register and consensus values carry no dependencies. A client that learns from one of a write to another
///   key needs intersecting levels to be sure of reading it.
///
/// # Size
///
/// A token tracks at most [`ENTRIES_MAX`](Self::ENTRIES_MAX) keys. A last-writer-wins key takes 37 bytes. A
/// causal key takes 15, plus 24 for each replica that ever wrote it. A replica counts anew after each of its
/// restarts. Once the coordinator learns that all replicas hold a version, its next operation drops that key
/// from the token.
///
/// # Availability
///
/// A full token evicts a key, preferably one that a quorum is known to hold, into a 68-byte filter. The
/// filter's false positive rate is about 1% after 20 evictions, and over half after 200.
///
/// A read of a key that matches the filter needs a [quorum](crate::Level::Quorum), or
/// [all replicas](crate::Level::All) if no quorum was known to hold it, and fails while they are unreachable.
/// This applies at any level, even if the token tracks the key again. Sessions that read this session's
/// writes inherit its keys and filter.
///
/// The filter is cleared after one grace period without an eviction. It holds no versions, so it cannot tell
/// if an evicted version lost its only copy. [`has_overflowed`](Self::has_overflowed) reports when a token
/// takes that risk.
///
/// On a node that has missed a membership change, a session first reads from a quorum, which tells the node
/// of it.
///
/// Writes keep their own level. A causal write first reads its key if the session saw it longer ago than a
/// hint lives.
#[doc(alias = "session token")]
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Token {
    pub(crate) dependencies: Dependencies,
    /// The latest view epoch that the session has met, or zero. It has dropped the keys that all replicas of
    /// that view hold, and those of an earlier view may lack them.
    pub(crate) epoch: u64,
}

impl Token {
    /// The maximum number of keys tracked individually.
    pub const ENTRIES_MAX: usize = 16;

    /// Creates an empty token.
    pub fn new() -> Self {
        Self::default()
    }

    /// Encodes the token for [`from_bytes`](Self::from_bytes).
    pub fn to_bytes(&self) -> Bytes {
        let mut out = BytesMut::new();
        if self.epoch == 0 {
            out.put_u8(VERSION);
        } else {
            out.put_u8(VERSION_WITH_EPOCH);
            out.put_u64_le(self.epoch);
        }
        self.dependencies.write_to(&mut out);
        out.freeze()
    }

    /// Decodes the output of [`to_bytes`](Self::to_bytes).
    ///
    /// # Errors
    ///
    /// Fails if the bytes are not a valid token.
    pub fn from_bytes(bytes: impl Into<Bytes>) -> Result<Self, WireError> {
        let mut reader = Reader::new(bytes.into());
        let epoch = match reader.u8()? {
            VERSION => 0,
            VERSION_WITH_EPOCH => {
                Some(reader.u64()?).filter(|epoch| *epoch > 0).ok_or(WireError::Field("epoch"))?
            }
            other => return Err(WireError::Version(other)),
        };
        let dependencies = Dependencies::read_from(&mut reader)?;
        reader.finish()?;
        Ok(Self { dependencies, epoch })
    }

    /// Adds what another session has seen.
    pub fn merge(&mut self, other: &Self) {
        self.dependencies.merge(&other.dependencies);
        self.epoch = self.epoch.max(other.epoch);
    }

    /// Whether the token has evicted a version that no quorum was known to hold, or inherited such an
    /// eviction.
    ///
    /// The guarantees then hold only if that version survives: its replica must not lose its disk, leave the
    /// cluster or stay down beyond the grace period before it replicates. Check after each operation, because
    /// the result returns to `false` when the filter is cleared. `Session` logs a warning, and
    /// `Session::strict` returns an error.
    pub fn has_overflowed(&self) -> bool {
        self.dependencies.forgotten.as_ref().is_some_and(|forgotten| forgotten.has_unsettled())
    }

    /// Stops requiring the versions that [`has_overflowed`](Self::has_overflowed) reports.
    #[cfg(feature = "driver")]
    pub(crate) fn clear_overflow(&mut self) {
        let filter = &mut self.dependencies.forgotten;
        *filter = filter.take().and_then(|forgotten| forgotten.without_unsettled()).map(Box::new);
    }
}

/// Causal dependencies: the versions of other keys that a value's readers must also see.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(crate) struct Dependencies {
    /// Sorted by key, without duplicates.
    entries: Vec<Entry>,
    /// The keys that were evicted from `entries`.
    forgotten: Option<Box<Forgotten>>,
    /// The latest timestamp seen on any key. Later writes must exceed it.
    latest: HybridStamp,
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
struct Entry {
    key: u64,
    /// When the version was seen, in seconds since the Unix epoch.
    when: u32,
    /// Whether a quorum is known to have it.
    settled: bool,
    version: VersionOf,
}

impl Dependencies {
    /// The minimum level at which a read finds an evicted version of the key.
    pub(crate) fn floor(&self, key: &Key) -> Floor {
        self.forgotten.as_ref().map_or(Floor::Any, |forgotten| forgotten.floor(hash(key)))
    }

    /// Drops the filter of evicted keys if it is older than this time.
    pub(crate) fn forget_before(&mut self, when: u32) {
        self.forgotten = self.forgotten.take().filter(|forgotten| forgotten.when >= when);
    }

    /// The hashes of the tracked keys.
    pub(crate) fn keys(&self) -> Vec<u64> {
        self.entries.iter().map(|entry| entry.key).collect()
    }

    /// Records how widely a version, or a later one, is replicated. The version need not be tracked.
    pub(crate) fn settle(&mut self, key: &Key, seen: &Seen, settled: Durability) {
        let Some(version) = VersionOf::of(seen) else { return };
        let hash = hash(key);
        let is_within = |entry: &Entry| entry.key == hash && entry.version.is_within(&version);
        match settled {
            Durability::Somewhere => {}
            Durability::Quorum => {
                let entries = self.entries.iter_mut().filter(|entry| is_within(entry));
                entries.for_each(|entry| entry.settled = true);
            }
            Durability::Everywhere => self.entries.retain(|entry| !is_within(entry)),
        }
    }

    /// Whether there is no room for another key that no quorum is known to hold.
    pub(crate) fn is_full(&self) -> bool {
        self.entries.len() >= Token::ENTRIES_MAX && self.entries.iter().all(|entry| !entry.settled)
    }

    /// The version of a key that a read must include.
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

    /// The timestamp that later writes must exceed.
    pub(crate) fn latest(&self) -> HybridStamp {
        self.latest
    }

    /// Makes later writes exceed this timestamp.
    pub(crate) fn follow(&mut self, stamp: HybridStamp) {
        self.latest = self.latest.max(stamp);
    }

    /// Drops the timestamp, which that of the dependent record implies.
    pub(crate) fn without_latest(self) -> Self {
        Self { latest: HybridStamp::default(), ..self }
    }

    /// Whether the key's version was seen before this time, so that it may have been deleted and purged.
    pub(crate) fn is_before(&self, key: &Key, when: u32) -> bool {
        let hash = hash(key);
        self.entries.iter().any(|entry| entry.key == hash && entry.when < when)
    }

    /// Whether a quorum is known to have held the version that was seen of a key.
    pub(crate) fn is_settled(&self, key: &Key) -> bool {
        let hash = hash(key);
        self.entries.iter().any(|entry| entry.key == hash && entry.settled)
    }

    /// Notes that the version that was seen of a key still existed at this time.
    pub(crate) fn renew(&mut self, key: &Key, when: u32) {
        let hash = hash(key);
        self.entries.iter_mut().filter(|entry| entry.key == hash).for_each(|entry| entry.when = when);
    }

    /// Stops requiring any version of this key.
    pub(crate) fn forget(&mut self, key: &Key) {
        let hash = hash(key);
        self.entries.retain(|entry| entry.key != hash);
    }

    /// Records that a version of a key was just read or written.
    pub(crate) fn add(&mut self, key: &Key, seen: &Seen, settled: Durability, when: u32) {
        if let Seen::Stamp(stamp) = seen {
            self.latest = self.latest.max(stamp.hybrid);
        }
        if settled == Durability::Everywhere {
            // Each replica has this version or a newer one.
            return self.settle(key, seen, settled);
        }
        let Some(version) = VersionOf::of(seen) else { return };
        let key = hash(key);
        self.insert(Entry { key, when, settled: settled == Durability::Quorum, version });
        self.make_room(key, Source::Own);
    }

    /// Adds other dependencies.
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
                let covers =
                    (entry.version.is_within(&known.version), known.version.is_within(&entry.version));
                (known.settled, known.when) = match covers {
                    // For the same version, either side's knowledge of a quorum holds.
                    (true, true) => (known.settled || entry.settled, known.when.max(entry.when)),
                    (true, false) => (known.settled, known.when),
                    (false, true) => (entry.settled, entry.when),
                    // The older part may have been purged.
                    (false, false) => (known.settled && entry.settled, known.when.min(entry.when)),
                };
                known.version.join(entry.version);
            }
            Err(at) => self.entries.insert(at, entry),
        }
    }

    /// Evicts a key if adding `newest` has exceeded the limit.
    fn make_room(&mut self, newest: u64, source: Source) {
        while self.entries.len() > Token::ENTRIES_MAX {
            // The most recently seen key is the likeliest to be read again.
            let first = (0..self.entries.len()).min_by_key(|at| {
                let entry = &self.entries[*at];
                let is_newest = entry.key == newest;
                let is_last = is_newest && source == Source::Own;
                (is_last, !entry.settled, entry.when, !is_newest)
            });
            // An entry may include versions that are newer than its time.
            let when = self.entries.iter().map(|entry| entry.when).max().unwrap_or(0);
            let Entry { key, settled, .. } = self.entries.remove(first.unwrap_or(0));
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
            let when = reader.u32()?;
            let flags = reader.u8()?;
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

/// The session that saw a version.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    /// This session.
    Own,
    /// Another session, whose write this one has read.
    Other,
}

/// How many replicas are known to hold a version.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) enum Durability {
    /// Fewer than a quorum.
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
const VERSION_WITH_EPOCH: u8 = 2;
/// Flag: the latest timestamp follows.
const LATEST: u8 = 0x10;
/// Flag: the filter of evicted keys follows.
const FORGOTTEN: u8 = 1;

#[cfg(test)]
mod tests;
