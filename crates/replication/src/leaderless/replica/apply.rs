use bytes::Bytes;
use quorate_clocks::{DottedSet, Error as ClockError, VersionVector};
use quorate_core::StoreId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::Job;
use super::held::{Change, Held};
use crate::error::Refusal;
use crate::key::Key;
use crate::leaderless::config::unions;
use crate::leaderless::coordinator::PURGE_ATTEMPT;
use crate::leaderless::io::{Event, STATE_FLOOR};
use crate::leaderless::message::{Answer, Ask, CallId};
use crate::leaderless::node::Node;
use crate::leaderless::record::{
    Acceptor, Proposal, Record, Sibling, Takeover, digest, living, name, read_proposal, writes,
};
use crate::leaderless::version::Ordinal;
use crate::manner::{Manner, merge_all};
use crate::wire::Reader;

/// Where a record comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    /// Somebody writes it, and may be refused.
    Coordinator,
    /// Another owner has admitted it, and this one must have it too.
    Owner,
}

/// The answer, and what the record becomes if it changes.
type Applied = Result<(Answer, Option<Change>), Refusal>;

impl Node {
    /// What comes of a job on a key's record. Changes nothing but clocks.
    pub(super) fn apply(&mut self, key: &Key, held: &mut Held, job: &Job) -> Applied {
        let manner = self.manner_of(key.keyspace).ok_or(Refusal::Keyspace)?;
        match job {
            Job::Remove => return Ok((Answer::Done, held.bytes.as_ref().map(|_| Change::removed()))),
            Job::Rebuild { record } => return self.rebuild(held, manner, record.as_ref()),
            _ if held.is_damaged => return Err(Refusal::Damaged),
            _ => {}
        }
        if let Some(other) = held.manner.filter(|other| *other != manner) {
            return Err(Refusal::Manner(other));
        }
        match job {
            Job::Request { call, .. }
                if call.attempt >= PURGE_ATTEMPT
                    && held.traits().tombstone.is_some()
                    && !self.may_purge(held.written) =>
            {
                return Err(Refusal::Changed);
            }
            Job::Request { ask: Ask::Read, .. } => return Ok((Answer::Record(held.bytes.clone()), None)),
            Job::Request { ask: Ask::Digest, .. } => {
                return Ok((Answer::Digest(digest(held.bytes.as_ref())), None));
            }
            _ => {}
        }
        let bytes = held.bytes.clone();
        let record = held.read()?;
        let (from, call, ask) = match job {
            Job::Request { from, call, ask } => (*from, *call, ask),
            Job::Pulled { record: pulled, .. } => {
                return self.merge(key, record, pulled, self.takeover(key), Source::Owner);
            }
            Job::Rebuild { .. } | Job::Remove | Job::Send { .. } => return Ok((Answer::Done, None)),
        };
        if from != self.config.node && matches!(ask, Ask::Prepare { .. } | Ask::Accept { .. }) {
            self.forget_promise(key);
        }
        match ask {
            Ask::Read | Ask::Digest => Ok((Answer::Record(bytes), None)),
            Ask::Tag => match record {
                Some(Record::Register(tagged)) => Ok((Answer::Tag(tagged.tag), None)),
                Some(other) => Err(Refusal::Manner(other.manner())),
                // Later than any that was removed: a reader may still be writing that one back.
                None => Ok((Answer::Tag(Ordinal { counter: self.floor, ..Ordinal::ZERO }), None)),
            },
            // An acceptor's state is no copy: it changes by its own promises alone.
            Ask::Write { .. } if manner == Manner::Consensus => Err(Refusal::Manner(manner)),
            Ask::Write { record: written } => {
                self.merge(key, record, written, Takeover::Late, Source::Coordinator)
            }
            Ask::Mint { context, writes, value, dependencies, is_doubled } => {
                // Its own requests are given to nobody else.
                let write = if from == self.config.node { 0 } else { write_of(call, *is_doubled) };
                let deleted = self.deleted(value.as_ref());
                let (value, dependencies) = (value.clone(), dependencies.clone());
                let new = Sibling { value, dependencies, write, replaced: writes.clone(), deleted };
                self.mint(key, record, context, new)
            }
            Ask::Prepare { ballot } => self.prepare(record, bytes, *ballot),
            Ask::Accept { proposal, promise } => self.accept(record, proposal, *promise),
            Ask::Hint { .. } => Err(Refusal::NotOwner),
            Ask::Purge { digest } => self.remove_tombstone(record, bytes.as_ref(), *digest),
        }
    }

    /// Removes a tombstone that all owners have, and remembers what must not come again of it.
    fn remove_tombstone(&mut self, record: Option<&Record>, bytes: Option<&Bytes>, wanted: u128) -> Applied {
        let record = record.filter(|record| record.tombstone().is_some()).ok_or(Refusal::Changed)?;
        if digest(bytes) != wanted {
            return Err(Refusal::Changed);
        }
        let floor = match record {
            Record::Consensus(acceptor) => acceptor.promised.counter,
            Record::Register(tagged) => tagged.tag.counter,
            Record::Causal(set) => {
                let dots = set.context().get(self.actor());
                if dots > self.dots {
                    self.dots = dots;
                    self.write_dots();
                }
                0
            }
            Record::LastWriter(_) => 0,
        };
        if floor > self.floor {
            self.floor = floor;
            self.write_state(STATE_FLOOR, &floor.to_le_bytes());
        }
        Ok((Answer::Done, Some(Change::removed())))
    }

    /// What the other owners have takes the place of what is damaged.
    fn rebuild(&mut self, held: &Held, manner: Manner, record: Option<&Bytes>) -> Applied {
        if !held.is_damaged {
            return Ok((Answer::Done, None));
        }
        if manner == Manner::Causal {
            // Dots that were made here may have been lost with it.
            self.change_actor();
        }
        let Some(bytes) = record else { return Ok((Answer::Done, Some(Change::removed()))) };
        let record = Record::decode(bytes).map_err(|_| Refusal::Malformed)?;
        Ok((Answer::Done, Some(Change::encoded(record, bytes.clone()))))
    }

    /// When something is deleted now, in seconds; zero for a value, or if the time is not known.
    pub(crate) fn deleted(&self, value: Option<&Bytes>) -> u32 {
        if value.is_some() { 0 } else { self.clock.seconds(self.now).unwrap_or(0) }
    }

    /// The state of an acceptor. One without a record may have had one that was removed: it promises nothing up to the
    /// floor, and doesn't know what became of changes up to there.
    fn acceptor(&self, record: Option<&Record>) -> Result<Acceptor, Refusal> {
        match record {
            Some(Record::Consensus(acceptor)) => Ok(acceptor.clone()),
            Some(other) => Err(Refusal::Manner(other.manner())),
            None if self.floor == 0 => Ok(Acceptor::default()),
            None => {
                let promised = Ordinal { counter: self.floor, store: StoreId::new(u128::MAX) };
                let accepted = Proposal { lineage: vec![promised], is_cut: true, ..Proposal::default() };
                Ok(Acceptor { promised, accepted, is_copy: false })
            }
        }
    }

    /// Takes over a record of another replica, or one that a coordinator made.
    fn merge(
        &mut self,
        key: &Key,
        record: Option<&Record>,
        other: &Bytes,
        takeover: Takeover,
        source: Source,
    ) -> Applied {
        let manner = self.manner_of(key.keyspace).ok_or(Refusal::Keyspace)?;
        // What owners have each admitted must be storable together, or they would never become alike.
        let unions = if manner == Manner::Causal { unions(self.view.replicas) } else { 1 };
        if source == Source::Coordinator && other.len() > self.config.record_bytes_max.saturating_mul(unions)
        {
            return Err(Refusal::TooLarge);
        }
        // Copied, or what is kept would keep a whole buffer of the network with it.
        let bytes = Bytes::copy_from_slice(other);
        let other = Record::decode(&bytes).map_err(|_| Refusal::Malformed)?;
        if other.manner() != manner {
            return Err(Refusal::Manner(manner));
        }
        match &other {
            Record::LastWriter(latest) => {
                // What this node stamps from now on comes after it.
                let observed = self.clock.observe(self.now, latest.stamp.hybrid);
                if source == Source::Coordinator {
                    observed.map_err(|_| Refusal::Drift)?;
                }
            }
            Record::Register(tagged) => {
                if !self.ordinals.observe(tagged.tag) {
                    return Err(Refusal::Malformed);
                }
            }
            Record::Causal(_) | Record::Consensus(_) => {}
        }
        if let Manner::LastWriter | Manner::Register = manner {
            let empty = Record::empty(manner);
            let record = record.unwrap_or(&empty);
            if !record.gives_way_to(&other) {
                if let (Record::LastWriter(latest), Source::Coordinator) = (record, source) {
                    // What is here has come from a clock that was wrong, and would hide the write.
                    self.clock.admit(self.now, latest.stamp.hybrid).map_err(|_| Refusal::Drift)?;
                    if *record != other {
                        let held = self.replica.arrivals.held(key, self.now);
                        return Ok((Answer::Later { stamp: latest.stamp.hybrid, held }, None));
                    }
                }
                return Ok((Answer::Done, None));
            }
            if source == Source::Coordinator {
                self.check_size(&other)?;
            }
            return Ok((Answer::Done, Some(Change::encoded(other, bytes))));
        }
        let mut merged = record.cloned().unwrap_or_else(|| Record::empty(manner));
        if !merged.merge(&other, takeover)? {
            return Ok((Answer::Done, None));
        }
        let change = if merged == other { Change::encoded(other, bytes) } else { Change::to(merged) };
        Ok((Answer::Done, Some(change)))
    }

    /// Puts a causal value under a dot of this store.
    fn mint(
        &mut self,
        key: &Key,
        record: Option<&Record>,
        context: &VersionVector,
        mut sibling: Sibling,
    ) -> Applied {
        let manner = self.manner_of(key.keyspace).ok_or(Refusal::Keyspace)?;
        if manner != Manner::Causal {
            return Err(Refusal::Manner(manner));
        }
        let mut set = match record {
            Some(Record::Causal(set)) => set.clone(),
            Some(other) => return Err(Refusal::Manner(other.manner())),
            None => DottedSet::new(),
        };
        // What was seen long ago may be deleted and removed. The sibling still names it, and its readers look for it.
        let is_old = self.horizon().is_some_and(|before| sibling.dependencies.is_before(key, before));
        if let Some(seen) = sibling.dependencies.seen(key).filter(|_| !is_old) {
            if !record.unwrap_or(&Record::empty(manner)).has(&seen) {
                return Err(Refusal::Behind);
            }
        }
        let actor = self.actor();
        if set.context().get(actor) < self.dots && set.iter().all(|(dot, _)| dot.actor() != actor) {
            // The key may have had a record that was removed: what followed its dots goes on after them.
            let removed = VersionVector::from_counts([(actor, self.dots)]).map_err(|_| Refusal::TooLarge)?;
            set.remove(&removed).map_err(|_| Refusal::TooLarge)?;
        }
        let merge = self.config.keyspaces.get(&key.keyspace).and_then(|keyspace| keyspace.merge);
        let mut context = context.clone();
        if let (Some(merge), Some(value)) = (merge, &sibling.value) {
            // What the writer hasn't seen is merged into what it writes, so that nothing of it is lost, and siblings
            // stay as few as there are owners that write at the same time.
            let living = living(&set);
            let unseen = set.iter().filter(|(dot, _)| !context.contains(*dot)).map(|(_, other)| other);
            let unseen = unseen.filter(|other| living.iter().any(|alive| std::ptr::eq(*alive, *other)));
            let unseen: Vec<&Sibling> = unseen.collect();
            match merge_all(merge, value, unseen.iter().filter_map(|other| other.value.as_ref())) {
                Some(joined) => {
                    sibling.value = Some(joined);
                    unseen.iter().for_each(|other| sibling.dependencies.merge(&other.dependencies));
                    context.merge(set.context()).map_err(|_| Refusal::TooLarge)?;
                }
                None => self.event(Event::Unmerged { key: key.clone() }),
            }
        }
        // What the writer has seen elsewhere, and what it replaces here.
        let read = Sibling { replaced: std::mem::take(&mut sibling.replaced), ..Sibling::default() };
        let replaced = set.iter().filter(|(dot, _)| context.contains(*dot)).map(|(_, other)| other);
        sibling.replaced = writes(&replaced.chain([&read]).collect::<Vec<_>>());
        set.put(&context, actor, sibling).map_err(|error| match error {
            ClockError::ActorReused { .. } => Refusal::Context,
            _ => Refusal::TooLarge,
        })?;
        if set.len() > self.config.siblings_max {
            return Err(Refusal::TooLarge);
        }
        let record = Record::Causal(set);
        let bytes = record.encode();
        if bytes.len() > self.config.record_bytes_max {
            return Err(Refusal::TooLarge);
        }
        Ok((Answer::Record(Some(bytes.clone())), Some(Change::encoded(record, bytes))))
    }

    /// Promises a ballot, unless a higher one was promised.
    fn prepare(&mut self, record: Option<&Record>, bytes: Option<Bytes>, ballot: Ordinal) -> Applied {
        let mut acceptor = self.acceptor(record)?;
        if !self.ordinals.observe(ballot) {
            return Err(Refusal::Malformed);
        }
        if ballot < acceptor.promised {
            return Ok((Answer::Outbid(acceptor.promised), None));
        }
        if ballot == acceptor.promised {
            // The request comes again: its answer was lost.
            return Ok((Answer::Promised(bytes), None));
        }
        acceptor.promised = ballot;
        let record = Record::Consensus(acceptor);
        let bytes = record.encode();
        Ok((Answer::Promised(Some(bytes.clone())), Some(Change::encoded(record, bytes))))
    }

    /// Accepts a value, unless a higher ballot was promised than its own.
    fn accept(&mut self, record: Option<&Record>, proposal: &Bytes, promise: Option<Ordinal>) -> Applied {
        let mut acceptor = self.acceptor(record)?;
        if proposal.len() > self.config.record_bytes_max {
            return Err(Refusal::TooLarge);
        }
        let mut reader = Reader::new(proposal.clone());
        let proposal = read_proposal(&mut reader).map_err(|_| Refusal::Malformed)?;
        let is_sound = self.ordinals.observe(proposal.ballot)
            && promise.is_none_or(|promise| promise > proposal.ballot && self.ordinals.observe(promise));
        if !is_sound {
            return Err(Refusal::Malformed);
        }
        if proposal.ballot == acceptor.accepted.ballot && !acceptor.is_copy {
            // It comes again, or was brought by another owner before. That one knew nothing of the promise, on which the
            // proposer relies.
            let Some(promise) = promise.filter(|promise| *promise > acceptor.promised) else {
                return Ok((Answer::Done, None));
            };
            acceptor.promised = promise;
            return Ok((Answer::Done, Some(Change::to(Record::Consensus(acceptor)))));
        }
        if proposal.ballot < acceptor.promised {
            return Ok((Answer::Outbid(acceptor.promised), None));
        }
        acceptor.promised = promise.unwrap_or(proposal.ballot).max(proposal.ballot);
        acceptor.accepted = proposal;
        acceptor.is_copy = false;
        Ok((Answer::Done, Some(Change::to(Record::Consensus(acceptor)))))
    }

    fn check_size(&self, record: &Record) -> Result<(), Refusal> {
        let is_too_large = match record {
            Record::LastWriter(latest) => {
                latest.value.as_ref().is_some_and(|value| value.len() > self.config.value_bytes_max)
            }
            Record::Register(tagged) => {
                tagged.value.as_ref().is_some_and(|value| value.len() > self.config.value_bytes_max)
            }
            Record::Causal(_) | Record::Consensus(_) => false,
        };
        if is_too_large { Err(Refusal::TooLarge) } else { Ok(()) }
    }
}

/// Names the write of an operation, whichever of its requests an owner has carried out.
pub(crate) fn write_of(call: CallId, is_doubled: bool) -> u64 {
    name(xxh3_64_with_seed(&call.operation.to_le_bytes(), call.boot.get()), is_doubled)
}
