//! What a replica stores under a key.

mod codec;
mod doubles;
mod stored;

pub(crate) use codec::{put_ordinal, put_proposal, put_writes, read_proposal, read_writes};
pub(crate) use doubles::{find, living, write_id, writes};
pub(crate) use stored::{SUFFIX_BYTES, Stored};

use bytes::{Bytes, BytesMut};
use quorate_causality::DottedSet;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

use crate::error::Refusal;
use crate::keyspace::Manner;
use crate::operation::Seen;
use crate::session::Dependencies;
use crate::version::{Ordinal, Stamp};

/// A record of a key, in the manner of its keyspace.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Record {
    Causal(DottedSet<Sibling>),
    LastWriter(Latest),
    Register(Tagged),
    Consensus(Acceptor),
}

/// One of the concurrent values of a causal key.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default)]
pub(crate) struct Sibling {
    /// `None` if it is a deletion.
    pub(crate) value: Option<Bytes>,
    pub(crate) dependencies: Dependencies,
    /// Which write it is, if that may have been given to a second owner when the first was silent. Zero if not.
    pub(crate) write: u64,
    /// The latest such writes that it has replaced, newest first: see [`doubles`].
    pub(crate) replaced: Vec<u64>,
    /// When it was deleted, in seconds since the start of 1970; zero if that is not known.
    pub(crate) deleted: u32,
}

/// The value with the latest stamp.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Latest {
    pub(crate) stamp: Stamp,
    pub(crate) value: Option<Bytes>,
    pub(crate) dependencies: Dependencies,
}

/// The value of a register with the greatest tag.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Tagged {
    pub(crate) tag: Ordinal,
    pub(crate) value: Option<Bytes>,
    /// As of a [`Sibling`].
    pub(crate) deleted: u32,
}

/// What an acceptor has promised and accepted.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Acceptor {
    pub(crate) promised: Ordinal,
    pub(crate) accepted: Proposal,
    /// What is accepted was copied from others while this store was filled, maybe in spite of a promise: it is not to
    /// be counted as accepted here until it is proposed again.
    pub(crate) is_copy: bool,
}

/// A value of a consensus register, and how it came about.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Proposal {
    pub(crate) ballot: Ordinal,
    pub(crate) value: Option<Bytes>,
    /// The latest change of each proposer that led to it, by its ballot, in order. A proposer that was outbid finds out
    /// from it whether its change took effect through somebody else: it makes one change of a key at a time.
    pub(crate) lineage: Vec<Ordinal>,
    /// Whether proposers have fallen off the front of the lineage.
    pub(crate) is_cut: bool,
}

impl Proposal {
    /// How many proposers a lineage names.
    pub(crate) const LINEAGE_MAX: usize = 8;

    /// The proposal that changes this one's value.
    #[cfg(any(test, feature = "consensus"))]
    pub(crate) fn changed(&self, ballot: Ordinal, value: Option<Bytes>) -> Self {
        let mut next = Self { ballot, value, lineage: self.lineage.clone(), is_cut: self.is_cut };
        next.lineage.retain(|change| change.store != ballot.store);
        next.lineage.push(ballot);
        if next.lineage.len() > Self::LINEAGE_MAX {
            next.lineage.remove(0);
            next.is_cut = true;
        }
        next
    }

    /// Whether the change of this ballot led to this value; `None` if it may have been too long ago to know.
    #[cfg(any(test, feature = "consensus"))]
    pub(crate) fn descends(&self, change: Ordinal) -> Option<bool> {
        if let Some(latest) = self.lineage.iter().find(|latest| latest.store == change.store) {
            return Some(*latest == change);
        }
        let oldest = self.lineage.first();
        // Ballots rise along a lineage: what is older than its first may have been cut off.
        (!self.is_cut || oldest.is_some_and(|oldest| *oldest < change)).then_some(false)
    }
}

/// How an acceptor takes over another's state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Takeover {
    /// Like an accept message that comes late: not against a promise.
    Late,
    /// Even against a promise. The value is marked as a copy, which is no evidence that it was chosen.
    Whole,
}

/// What others than its manner need to know of a record.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug, Default)]
pub(crate) struct Traits {
    /// What tells it from other versions when owners compare. `None` if it has nothing that another could lack.
    pub(crate) version: Option<u128>,
    /// If it is the trace of a deletion: when that was, in seconds since the start of 1970, or zero.
    pub(crate) tombstone: Option<u32>,
}

impl Traits {
    /// Of a record, which takes these bytes.
    pub(crate) fn of(record: Option<&Record>, bytes: Option<&Bytes>) -> Self {
        let Some(record) = record else { return Self::default() };
        let version = match record {
            // What acceptors have promised differs, and does no harm.
            Record::Consensus(acceptor) if acceptor.accepted.ballot == Ordinal::ZERO => None,
            Record::Consensus(acceptor) => {
                let mut proposal = BytesMut::new();
                put_proposal(&mut proposal, &acceptor.accepted);
                Some(xxh3_128(&proposal))
            }
            _ => Some(digest(bytes)),
        };
        Self { version, tombstone: record.tombstone().filter(|_| version.is_some()) }
    }
}

impl Record {
    /// What a key without a record is as good as.
    pub(crate) fn empty(manner: Manner) -> Self {
        match manner {
            Manner::Causal => Self::Causal(DottedSet::new()),
            Manner::LastWriter => Self::LastWriter(Latest {
                stamp: Stamp::default(),
                value: None,
                dependencies: Dependencies::default(),
            }),
            Manner::Register => Self::Register(Tagged { tag: Ordinal::ZERO, value: None, deleted: 0 }),
            Manner::Consensus => Self::Consensus(Acceptor::default()),
        }
    }

    pub(crate) fn manner(&self) -> Manner {
        match self {
            Self::Causal(_) => Manner::Causal,
            Self::LastWriter(_) => Manner::LastWriter,
            Self::Register(_) => Manner::Register,
            Self::Consensus(_) => Manner::Consensus,
        }
    }

    /// Takes over what another replica has. True if that changed anything.
    pub(crate) fn merge(&mut self, other: &Self, takeover: Takeover) -> Result<bool, Refusal> {
        match (self, other) {
            (Self::Causal(this), Self::Causal(other)) => {
                let before = this.clone();
                this.sync(other).map_err(|_| Refusal::TooLarge)?;
                doubles::learn(this, other);
                Ok(*this != before)
            }
            (Self::LastWriter(this), Self::LastWriter(other)) => {
                let is_later = other.outranks(this);
                if is_later {
                    *this = other.clone();
                }
                Ok(is_later)
            }
            (Self::Register(this), Self::Register(other)) => {
                let is_later = other.tag > this.tag;
                if is_later {
                    *this = other.clone();
                }
                Ok(is_later)
            }
            (Self::Consensus(this), Self::Consensus(other)) => Ok(this.take_over(other, takeover)),
            (this, _) => Err(Refusal::Manner(this.manner())),
        }
    }

    /// Whether another one takes its place as a whole, when the two are merged.
    pub(crate) fn gives_way_to(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::LastWriter(this), Self::LastWriter(other)) => other.outranks(this),
            (Self::Register(this), Self::Register(other)) => other.tag > this.tag,
            _ => false,
        }
    }

    /// What a reader has seen when it has seen this.
    pub(crate) fn seen(&self) -> Seen {
        match self {
            Self::Causal(set) if set.context().is_empty() => Seen::Nothing,
            Self::Causal(set) => Seen::Dots(Box::new(set.context().clone())),
            Self::LastWriter(latest) if latest.stamp == Stamp::default() => Seen::Nothing,
            Self::LastWriter(latest) => Seen::Stamp(latest.stamp),
            Self::Register(_) | Self::Consensus(_) => Seen::Nothing,
        }
    }

    /// Whether it has all that a session has seen.
    pub(crate) fn has(&self, seen: &Seen) -> bool {
        match (self, seen) {
            (Self::Causal(set), Seen::Dots(dots)) => set.context().descends(dots),
            (Self::LastWriter(latest), Seen::Stamp(stamp)) => latest.stamp >= *stamp,
            // The session names another key of the same hash, or the keyspace was made anew.
            _ => true,
        }
    }

    /// The values that a reader sees.
    pub(crate) fn values(&self) -> Vec<Bytes> {
        match self {
            Self::Causal(set) => {
                living(set).into_iter().filter_map(|sibling| sibling.value.clone()).collect()
            }
            Self::LastWriter(latest) => latest.value.iter().cloned().collect(),
            Self::Register(tagged) => tagged.value.iter().cloned().collect(),
            Self::Consensus(acceptor) => acceptor.accepted.value.iter().cloned().collect(),
        }
    }

    /// What the values depend on.
    pub(crate) fn dependencies(&self) -> Dependencies {
        let mut all = Dependencies::default();
        match self {
            Self::Causal(set) => set.values().for_each(|sibling| all.merge(&sibling.dependencies)),
            Self::LastWriter(latest) => all.merge(&latest.dependencies),
            Self::Register(_) | Self::Consensus(_) => {}
        }
        all
    }

    /// If it holds no value, and is kept only so that older ones don't come back: when it was deleted, in seconds since the
    /// start of 1970. Zero if that is not known.
    pub(crate) fn tombstone(&self) -> Option<u32> {
        match self {
            Self::Causal(set) => {
                let living = living(set);
                let is_deleted = living.iter().all(|sibling| sibling.value.is_none());
                // One of an unknown time may be the latest.
                let is_known = living.iter().all(|sibling| sibling.deleted > 0);
                let latest = living.iter().map(|sibling| sibling.deleted).max().unwrap_or(0);
                is_deleted.then_some(if is_known { latest } else { 0 })
            }
            Self::LastWriter(latest) => {
                let seconds = latest.stamp.hybrid.time().as_nanos() / 1_000_000_000;
                latest.value.is_none().then_some(seconds.min(u32::MAX.into()) as u32)
            }
            Self::Register(tagged) => tagged.value.is_none().then_some(tagged.deleted),
            Self::Consensus(acceptor) => acceptor.accepted.value.is_none().then_some(0),
        }
    }

    /// The writes that a reader has seen and that may turn up again under another dot, newest first.
    pub(crate) fn writes(&self) -> Vec<u64> {
        let Self::Causal(set) = self else { return Vec::new() };
        writes(&set.values().collect::<Vec<_>>())
    }
}

impl Latest {
    /// The later stamp wins. Stamps are unique as long as no clock is broken; if two are not, the values decide, so that
    /// all replicas choose the same.
    fn outranks(&self, other: &Self) -> bool {
        let hash = |latest: &Self| latest.value.as_deref().map_or(0, xxh3_64);
        let by_value = || (hash(self), &self.value).cmp(&(hash(other), &other.value));
        self.stamp.cmp(&other.stamp).then_with(by_value).is_gt()
    }
}

impl Acceptor {
    fn take_over(&mut self, other: &Self, takeover: Takeover) -> bool {
        let before = (self.promised, self.accepted.ballot);
        let theirs = &other.accepted;
        let may = takeover == Takeover::Whole || theirs.ballot >= self.promised;
        if may && theirs.ballot > self.accepted.ballot {
            self.accepted = theirs.clone();
            self.is_copy = takeover == Takeover::Whole || other.is_copy;
        }
        if takeover == Takeover::Whole {
            self.promised = self.promised.max(other.promised);
        }
        self.promised = self.promised.max(self.accepted.ballot);
        before != (self.promised, self.accepted.ballot)
    }
}

/// The digest of a record as it is stored: 128 bits, so that equal digests mean equal records. Zero without one.
pub(crate) fn digest(record: Option<&Bytes>) -> u128 {
    record.map_or(0, |bytes| xxh3_128(bytes).max(1))
}

#[cfg(test)]
mod tests;
