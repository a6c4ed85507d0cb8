//! What a replica stores under a key, and how two replicas' records merge.
//!
//! [`Record::merge`] is commutative, associative and idempotent for causal, last-writer-wins and register
//! keys. Replicas that have seen the same writes therefore hold the same record, whatever the order and the
//! route of those writes.

mod codec;
mod digests;
mod duplicates;
mod sibling;
mod stored;

pub(crate) use codec::{put_ordinal, put_proposal, put_writes, read_proposal, read_writes};
pub use digests::record_version;
pub(crate) use digests::{Traits, copy_digest, digest};
pub(crate) use duplicates::{find_write, visible_siblings, write_id, write_ids};
pub(crate) use sibling::Sibling;
pub(crate) use stored::{SUFFIX_BYTES, Stored};

use bytes::{Bytes, BytesMut};
use quorate_clocks::DottedSet;
use quorate_core::Time;
use xxhash_rust::xxh3::xxh3_64;

use crate::types::crdt::State;
use crate::types::error::Refusal;
use crate::types::keyspace::Manner;
use crate::types::session::Dependencies;
use crate::types::version::{Ordinal, Seen, Stamp};

/// The record of a key, by its keyspace's consistency mode.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Record {
    Causal(DottedSet<Sibling>),
    LastWriter(Latest),
    Register(Tagged),
    Consensus(Acceptor),
    /// A set, map or counter. Its keyspace is in causal mode.
    Crdt(Box<State>),
}

/// The value with the latest timestamp.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Latest {
    pub(crate) stamp: Stamp,
    pub(crate) value: Option<Bytes>,
    pub(crate) dependencies: Dependencies,
    /// When the value expires. A read after that drops the value and keeps the timestamp, which makes a
    /// tombstone.
    pub(crate) expires: Option<Time>,
}

/// The value of a register with the greatest tag.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Tagged {
    pub(crate) tag: Ordinal,
    pub(crate) value: Option<Bytes>,
    /// As in [`Sibling`].
    pub(crate) deleted: u32,
}

/// What an acceptor has promised and accepted.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Acceptor {
    pub(crate) promised: Ordinal,
    pub(crate) accepted: Proposal,
    /// Whether the proposal came by state transfer, possibly despite a promise. It does not count as accepted
    /// here until it is proposed again.
    pub(crate) is_copy: bool,
}

/// A value of a consensus register, and its history.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Proposal {
    pub(crate) ballot: Ordinal,
    pub(crate) value: Option<Bytes>,
    /// The ballot of each proposer's latest change that led to this value, in order. A proposer makes one
    /// change of a key at a time, so after a preemption this shows whether another node completed its change.
    pub(crate) lineage: Vec<Ordinal>,
    /// Whether older entries were dropped from the lineage.
    pub(crate) is_cut: bool,
}

impl Proposal {
    /// The maximum number of proposers in a lineage.
    pub(crate) const LINEAGE_MAX: usize = 8;

    /// The proposal that changes this one's value.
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

    /// Whether the change with this ballot led to this value; `None` if the lineage is too short to tell.
    pub(crate) fn descends(&self, change: Ordinal) -> Option<bool> {
        if let Some(latest) = self.lineage.iter().find(|latest| latest.store == change.store) {
            return Some(*latest == change);
        }
        let oldest = self.lineage.first();
        // Ballots increase along a lineage, so one before its first entry may have been dropped.
        (!self.is_cut || oldest.is_some_and(|oldest| *oldest < change)).then_some(false)
    }
}

/// How an acceptor merges another's state.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Takeover {
    /// Like a delayed accept message, which respects promises.
    Late,
    /// Even against a promise. The value is marked as a copy, which is no evidence that it was chosen.
    Whole,
}

/// What a record could shed.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) enum Reclaimable {
    /// Its value, from this wall-clock time on.
    Value(Time),
    /// Its earlier generations, once the current one has too many writers and removed dots. This is their
    /// number.
    Metadata(usize),
}

impl Record {
    /// The record that is equivalent to no record.
    pub(crate) fn empty(manner: Manner) -> Self {
        match manner {
            Manner::Causal => Self::Causal(DottedSet::new()),
            Manner::LastWriter => Self::LastWriter(Latest {
                stamp: Stamp::default(),
                value: None,
                dependencies: Dependencies::default(),
                expires: None,
            }),
            Manner::Register => Self::Register(Tagged { tag: Ordinal::ZERO, value: None, deleted: 0 }),
            Manner::Consensus => Self::Consensus(Acceptor::default()),
        }
    }

    pub(crate) fn manner(&self) -> Manner {
        match self {
            Self::Causal(_) | Self::Crdt(_) => Manner::Causal,
            Self::LastWriter(_) => Manner::LastWriter,
            Self::Register(_) => Manner::Register,
            Self::Consensus(_) => Manner::Consensus,
        }
    }

    /// Merges another replica's record. Returns whether this one changed.
    pub(crate) fn merge(&mut self, other: &Self, takeover: Takeover) -> Result<bool, Refusal> {
        match (self, other) {
            (Self::Causal(this), Self::Causal(other)) => {
                let before = this.clone();
                this.sync(other).map_err(|_| Refusal::TooLarge)?;
                duplicates::copy_flags(this, other);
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
            (Self::Crdt(this), Self::Crdt(other)) => {
                let before = this.clone();
                this.merge(other)?;
                Ok(*this != before)
            }
            // The empty record of causal mode also stands for a missing set, map or counter.
            (this, Self::Crdt(_)) if *this == Self::empty(Manner::Causal) => {
                *this = other.clone();
                Ok(true)
            }
            (this, _) => Err(Refusal::Manner(this.manner())),
        }
    }

    /// Whether a merge would replace this record by the other.
    pub(crate) fn gives_way_to(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::LastWriter(this), Self::LastWriter(other)) => other.outranks(this),
            (Self::Register(this), Self::Register(other)) => other.tag > this.tag,
            _ => false,
        }
    }

    /// The version that a reader of this record has seen.
    pub(crate) fn seen(&self) -> Seen {
        match self {
            Self::Causal(set) if set.context().is_empty() => Seen::Nothing,
            Self::Causal(set) => Seen::Dots(Box::new(set.context().clone())),
            Self::LastWriter(latest) if latest.stamp == Stamp::default() => Seen::Nothing,
            Self::LastWriter(latest) => Seen::Stamp(latest.stamp),
            Self::Register(_) | Self::Consensus(_) | Self::Crdt(_) => Seen::Nothing,
        }
    }

    /// Whether the record includes the version that a session has seen.
    pub(crate) fn has(&self, seen: &Seen) -> bool {
        match (self, seen) {
            (Self::Causal(set), Seen::Dots(dots)) => set.context().descends(dots),
            (Self::LastWriter(latest), Seen::Stamp(stamp)) => latest.stamp >= *stamp,
            // The session's entry is for another key with the same hash, or the keyspace was recreated.
            _ => true,
        }
    }

    /// The values that a reader sees.
    pub(crate) fn values(&self) -> Vec<Bytes> {
        match self {
            Self::Causal(set) => {
                visible_siblings(set).into_iter().filter_map(|sibling| sibling.value.clone()).collect()
            }
            Self::LastWriter(latest) => latest.value.iter().cloned().collect(),
            Self::Register(tagged) => tagged.value.iter().cloned().collect(),
            Self::Consensus(acceptor) => acceptor.accepted.value.iter().cloned().collect(),
            Self::Crdt(state) => {
                let mut out = BytesMut::with_capacity(state.encoded_len());
                state.encode(&mut out);
                vec![out.freeze()]
            }
        }
    }

    /// The causal dependencies of the values.
    pub(crate) fn dependencies(&self) -> Dependencies {
        let mut all = Dependencies::default();
        match self {
            Self::Causal(set) => set.values().for_each(|sibling| all.merge(&sibling.dependencies)),
            Self::LastWriter(latest) => all.merge(&latest.dependencies),
            Self::Register(_) | Self::Consensus(_) | Self::Crdt(_) => {}
        }
        all
    }

    /// For a tombstone, the deletion time in seconds since the Unix epoch, or zero if unknown.
    pub(crate) fn tombstone(&self) -> Option<u32> {
        match self {
            Self::Causal(set) => {
                let visible = visible_siblings(set);
                let is_deleted = visible.iter().all(|sibling| sibling.value.is_none());
                // A deletion with an unknown time may be the latest.
                let is_known = visible.iter().all(|sibling| sibling.deleted > 0);
                let latest = visible.iter().map(|sibling| sibling.deleted).max().unwrap_or(0);
                is_deleted.then_some(if is_known { latest } else { 0 })
            }
            Self::LastWriter(latest) => {
                let seconds = latest.expires.unwrap_or(latest.stamp.hybrid.time()).as_nanos() / 1_000_000_000;
                latest.value.is_none().then_some(seconds.min(u32::MAX.into()) as u32)
            }
            Self::Register(tagged) => tagged.value.is_none().then_some(tagged.deleted),
            Self::Consensus(acceptor) => acceptor.accepted.value.is_none().then_some(0),
            Self::Crdt(state) => state.tombstone(),
        }
    }

    /// Whether the record adds no value to a merge with other replicas' records, so that a scan need not list
    /// its key.
    pub(crate) fn holds_nothing(&self) -> bool {
        match self {
            Self::Crdt(state) => state.holds_nothing(),
            _ => self.tombstone().is_some(),
        }
    }

    /// What a cleanup could drop.
    pub(crate) fn reclaimable(&self) -> Option<Reclaimable> {
        match self {
            Self::LastWriter(Latest { value: Some(_), expires, .. }) => expires.map(Reclaimable::Value),
            Self::Crdt(state) if state.tombstone().is_none() => {
                Some(Reclaimable::Metadata(state.metadata_len()))
            }
            _ => None,
        }
    }

    /// The writes that a reader has seen and that may turn up again under another dot, newest first.
    pub(crate) fn writes(&self) -> Vec<u64> {
        let Self::Causal(set) = self else { return Vec::new() };
        write_ids(&set.values().collect::<Vec<_>>())
    }
}

impl Latest {
    /// The later timestamp wins, and an expired value wins over its original.
    ///
    /// Only a broken clock causes another tie, which the values break so that all replicas agree.
    fn outranks(&self, other: &Self) -> bool {
        let hash = |latest: &Self| latest.value.as_deref().map_or(0, xxh3_64);
        let by_value = || (hash(self), &self.value).cmp(&(hash(other), &other.value));
        let rank = |latest: &Self| {
            (latest.stamp, latest.expires, latest.expires.is_some() && latest.value.is_none())
        };
        rank(self).cmp(&rank(other)).then_with(by_value).is_gt()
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

#[cfg(test)]
mod tests;
