//! Computes the answer and the new record for each kind of job. These are the replica's protocol rules.
//!
//! A write is a merge, never an overwrite: the result does not depend on the order of the writes, or on
//! repeats. Coordinators, read repair, hints and anti-entropy can therefore all send records at any time.

use std::time::Duration;

use bytes::Bytes;
use quorate_clocks::hybrid::HybridStamp;
use quorate_clocks::{DottedSet, Error as ClockError, VersionVector};
use quorate_core::{NodeId, StoreId, Time};
use quorate_storage::Key;
use quorate_storage::internal::wire::Reader;

use super::held::{Change, Held};
use super::{Job, Observer, Replica, Ticket};
use crate::replication::context::Ctx;
use crate::types::config::unions;
use crate::types::crdt::Update;
use crate::types::error::Refusal;
use crate::types::io::Event;
use crate::types::keyspace::Manner;
use crate::types::merging::{absorb, is_crowded};
use crate::types::message::{Answer, Ask, CallId};
use crate::types::record::{
    Acceptor, Latest, Proposal, Record, Sibling, Tagged, Takeover, digest, read_proposal, visible_siblings,
    write_id, write_ids,
};
use crate::types::version::{Ordinal, Stamp};

/// Where a record comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Source {
    /// A write, which may be refused.
    Coordinator,
    /// A record that another replica has admitted, and that this one must store too.
    Replica,
}

/// A record that has passed the checks for a merge.
struct Incoming {
    record: Record,
    bytes: Bytes,
    source: Source,
}

/// The reply, and the new record if it changes.
type Applied = Result<(Answer, Option<Change>), Refusal>;

impl Replica {
    /// Computes a job's result. The caller stores the change.
    ///
    /// Each step needs more of the record than the one before it. A removal or a repair must work on a
    /// damaged record, and a read must not pay for decoding.
    pub(super) fn apply(
        &mut self,
        cx: &mut Ctx,
        observer: &mut impl Observer,
        key: &Key,
        held: &mut Held,
        job: &Job,
    ) -> Applied {
        let manner = cx.manner_of(key.keyspace).ok_or(Refusal::Keyspace)?;
        match job {
            Job::Remove => return Ok((Answer::Done, held.bytes.as_ref().map(|_| Change::removed()))),
            Job::Rebuild { record } => return self.rebuild(cx, held, manner, record.as_ref()),
            _ if held.is_damaged => return self.replace_damaged(cx, key, held, manner, job),
            _ => {}
        }
        if let Some(other) = held.manner.filter(|other| *other != manner) {
            return Err(Refusal::Manner(other));
        }
        if let Job::Request { call, ask, .. } = job {
            check_purge(cx, held, *call)?;
            match ask {
                Ask::Read => return Ok((Answer::Record(held.bytes.clone()), None)),
                Ask::Digest => return Ok((Answer::Digest(digest(held.bytes.as_ref())), None)),
                _ => {}
            }
        }
        held.read()?;
        match job {
            Job::Request { from, call, ask } => {
                if *from != cx.config.node && matches!(ask, Ask::Prepare { .. } | Ask::Accept { .. }) {
                    observer.contended(key);
                }
                self.apply_request(cx, key, held, *from, *call, ask)
            }
            Job::Transferred { record, .. } => {
                self.merge(cx, key, held.record.as_ref(), record, Source::Replica)
            }
            Job::Rebuild { .. } | Job::Remove | Job::Push { .. } | Job::Compare { .. } => {
                unreachable!("these jobs end before the record is decoded")
            }
        }
    }

    /// Refuses a job on a damaged record, unless the job's record is known to supersede it.
    fn replace_damaged(
        &mut self,
        cx: &mut Ctx,
        key: &Key,
        held: &Held,
        manner: Manner,
        job: &Job,
    ) -> Applied {
        match job {
            Job::Transferred { record, replaces: true, .. } => {
                self.rebuild(cx, held, manner, Some(record).filter(|record| !record.is_empty()))
            }
            Job::Request { from, ask: Ask::Write { record }, .. } => {
                let written = Record::stamp(record).ok_or(Refusal::Damaged)?;
                // The sender's clock counts too, in case this node's was set back.
                let wall = cx.clock.time(cx.now).max(cx.peer_wall(*from)).ok_or(Refusal::Damaged)?;
                let present = Stamp { hybrid: HybridStamp::at(wall), ..Stamp::default() };
                if self.is_later_than_damaged(cx, key, held, written, wall) {
                    self.merge(cx, key, None, record, Source::Coordinator)
                } else if written == Stamp::default()
                    && self.is_later_than_damaged(cx, key, held, present, wall)
                {
                    // A session asks for the timestamp that its write must exceed.
                    Ok((Answer::Later { stamp: present.hybrid, held: Duration::ZERO }, None))
                } else {
                    Err(Refusal::Damaged)
                }
            }
            _ => Err(Refusal::Damaged),
        }
    }

    /// Applies a coordinator's request to a decoded record.
    fn apply_request(
        &mut self,
        cx: &mut Ctx,
        key: &Key,
        held: &Held,
        from: NodeId,
        call: CallId,
        ask: &Ask,
    ) -> Applied {
        let manner = cx.manner_of(key.keyspace).ok_or(Refusal::Keyspace)?;
        let record = held.record.as_ref();
        let bytes = held.bytes.as_ref();
        assert_eq!(record.is_some(), bytes.is_some(), "a stored record does not pass for a missing one");
        match ask {
            Ask::Read | Ask::Digest => unreachable!("a read is answered before the record is decoded"),
            Ask::Tag => match record {
                Some(Record::Register(tagged)) => Ok((Answer::Tag(tagged.tag), None)),
                Some(other) => Err(Refusal::Manner(other.manner())),
                // The tag must exceed those of purged records, which a reader may still be writing back.
                None => Ok((Answer::Tag(Ordinal { counter: self.counters.floor, ..Ordinal::ZERO }), None)),
            },
            // Acceptor state changes only through Paxos.
            Ask::Write { .. } if manner == Manner::Consensus => Err(Refusal::Manner(manner)),
            Ask::Write { record: written } => {
                let (answer, change) = self.merge(cx, key, record, written, Source::Coordinator)?;
                // An initial member has lost nothing, although it has yet to catch up.
                let has_lost_records = !cx.standing.is_caught_up && !cx.standing.is_bootstrapping;
                let may_lack_timestamp =
                    manner == Manner::LastWriter && has_lost_records && cx.is_current_replica(key);
                let answer = match answer {
                    Answer::Done if may_lack_timestamp => Answer::CatchingUp { later: None },
                    Answer::Later { stamp, .. } if may_lack_timestamp => {
                        Answer::CatchingUp { later: Some(stamp) }
                    }
                    answer => answer,
                };
                Ok((answer, change))
            }
            Ask::Mint { value, .. } if cx.data_type_of(key.keyspace).is_some() => {
                update(cx, key, record, bytes.map_or(0, Bytes::len), value.as_ref())
            }
            Ask::Mint { context, writes, value, dependencies, is_doubled } => {
                // This node's own requests go to no second replica, so a first attempt needs no ID.
                let write =
                    if from == cx.config.node && !is_doubled { 0 } else { write_id(call, *is_doubled) };
                let deleted = cx.deletion_time(value.as_ref());
                let value = value.clone();
                let dependencies = dependencies.clone();
                let new = Sibling { value, dependencies, write, replaced: writes.clone(), deleted };
                self.mint(cx, key, record, context, new)
            }
            Ask::Prepare { ballot } => prepare(cx, self.acceptor(record)?, bytes, *ballot),
            Ask::Accept { proposal, promise } => accept(cx, self.acceptor(record)?, proposal, *promise),
            Ask::Hint { .. } => Err(Refusal::NotOwner),
            Ask::Purge { digest: wanted } => {
                let is_unchanged =
                    |record: &&Record| record.tombstone().is_some() && digest(bytes) == *wanted;
                self.counters.purged(cx, record.filter(is_unchanged).ok_or(Refusal::Changed)?);
                Ok((Answer::Done, Some(Change::removed())))
            }
        }
    }

    /// Whether a timestamp exceeds that of a damaged last-writer-wins record. If the record is corrupt, it
    /// must exceed any that the record can have had.
    fn is_later_than_damaged(&self, cx: &Ctx, key: &Key, stored: &Held, stamp: Stamp, wall: Time) -> bool {
        // An intact record from before the clock was set back may have been acknowledged.
        if let (Some(Manner::LastWriter), Some(bytes)) = (stored.manner, &stored.bytes) {
            return Some(stamp) > Record::stamp(bytes);
        }
        // Until the clock is confirmed, the bound does not cover a record from a backup or the previous release.
        // Such a record was at most `drift_max` ahead of the clock when it arrived.
        stamp.hybrid > self.arrivals.stamp_bound(key)
            && stamp.hybrid.time() + self.arrivals.held(key, cx.now) > wall + cx.config.drift_max
    }

    /// Replaces a damaged record with that of the other replicas.
    fn rebuild(&mut self, cx: &mut Ctx, held: &Held, manner: Manner, record: Option<&Bytes>) -> Applied {
        if !held.is_damaged {
            return Ok((Answer::Done, None));
        }
        if manner == Manner::Causal {
            // Dots that this node assigned may have been lost with the record.
            self.counters.change_actor(cx);
        }
        let Some(bytes) = record else { return Ok((Answer::Done, Some(Change::removed()))) };
        let record = Record::decode(bytes).map_err(|_| Refusal::Malformed)?;
        Ok((Answer::Done, Some(Change::encoded(record, bytes.clone()))))
    }

    /// The acceptor's state. A missing record may have been purged, so it promises no ballot up to the floor
    /// and has no history before it.
    fn acceptor(&self, record: Option<&Record>) -> Result<Acceptor, Refusal> {
        match record {
            Some(Record::Consensus(acceptor)) => Ok(acceptor.clone()),
            Some(other) => Err(Refusal::Manner(other.manner())),
            None if self.counters.floor == 0 => Ok(Acceptor::default()),
            None => {
                let promised = Ordinal { counter: self.counters.floor, store: StoreId::new(u128::MAX) };
                let accepted = Proposal { lineage: vec![promised], is_cut: true, ..Proposal::default() };
                Ok(Acceptor { promised, accepted, is_copy: false })
            }
        }
    }

    /// Merges a record from a coordinator or another replica.
    fn merge(
        &self,
        cx: &mut Ctx,
        key: &Key,
        record: Option<&Record>,
        other: &Bytes,
        source: Source,
    ) -> Applied {
        let manner = cx.manner_of(key.keyspace).ok_or(Refusal::Keyspace)?;
        let other = admit_record(cx, key, manner, other, source)?;
        match manner {
            Manner::LastWriter | Manner::Register => self.keep_later(cx, key, record, other),
            Manner::Causal | Manner::Consensus => join(record, other),
        }
    }

    /// Merges in a mode with a total order of versions, where the greater record replaces the other whole.
    fn keep_later(&self, cx: &Ctx, key: &Key, record: Option<&Record>, incoming: Incoming) -> Applied {
        let Incoming { record: other, bytes, source } = incoming;
        let empty = Record::empty(other.manner());
        let record = record.unwrap_or(&empty);
        if !record.gives_way_to(&other) {
            if let (Record::LastWriter(latest), Source::Coordinator) = (record, source) {
                // The stored timestamp is from a wrong clock, and would hide the write.
                cx.clock.admit(cx.now, latest.stamp.hybrid).map_err(|_| Refusal::Drift)?;
                if *record != other {
                    let held = self.arrivals.held(key, cx.now);
                    return Ok((Answer::Later { stamp: latest.stamp.hybrid, held }, None));
                }
            }
            return Ok((Answer::Done, None));
        }
        if let Record::LastWriter(Latest { value: Some(value), .. })
        | Record::Register(Tagged { value: Some(value), .. }) = &other
        {
            if source == Source::Coordinator && value.len() > cx.config.value_bytes_max {
                return Err(Refusal::TooLarge);
            }
        }
        Ok((Answer::Done, Some(Change::encoded(other, bytes))))
    }

    /// Stores a causal value under a new dot of this node's actor.
    fn mint(
        &mut self,
        cx: &mut Ctx,
        key: &Key,
        record: Option<&Record>,
        context: &VersionVector,
        mut sibling: Sibling,
    ) -> Applied {
        let manner = cx.manner_of(key.keyspace).ok_or(Refusal::Keyspace)?;
        if manner != Manner::Causal {
            return Err(Refusal::Manner(manner));
        }
        let mut set = match record {
            Some(Record::Causal(set)) => set.clone(),
            Some(other) => return Err(Refusal::Manner(other.manner())),
            None => DottedSet::new(),
        };
        // An old dependency may have been purged. The sibling still names it, and its readers look for it.
        let is_old = cx.purge_cutoff().is_some_and(|before| sibling.dependencies.is_before(key, before));
        if let Some(seen) = sibling.dependencies.seen(key) {
            if !is_old && !record.unwrap_or(&Record::empty(manner)).has(&seen) {
                return Err(Refusal::Behind);
            }
        }
        let actor = cx.actor;
        let purged = self.counters.purged_dots;
        if set.context().get(actor) < purged && set.iter().all(|(dot, _)| dot.actor() != actor) {
            // The key may have had a purged record. Continue after its dots.
            let removed = VersionVector::from_counts([(actor, purged)]).map_err(|_| Refusal::TooLarge)?;
            set.remove(&removed).map_err(|_| Refusal::TooLarge)?;
        }
        let merge = cx.config.keyspaces.get(&key.keyspace).and_then(|keyspace| keyspace.merge());
        let mut context = context.clone();
        let mut declined = Vec::new();
        if let (Some(merge), Some(_)) = (merge, &sibling.value) {
            // Merging the unseen siblings into the write loses nothing, and leaves at most one sibling per
            // concurrently writing replica.
            let visible = visible_siblings(&set);
            let unseen = set.iter().filter(|(dot, _)| !context.contains(*dot)).map(|(_, other)| other);
            let unseen = unseen.filter(|other| visible.iter().any(|shown| std::ptr::eq(*shown, *other)));
            let unseen: Vec<&Sibling> = unseen.collect();
            let absorbed = absorb(merge, &sibling, &unseen);
            if !absorbed.declined.is_empty() {
                cx.event(Event::Unmerged { key: key.clone() });
            }
            if absorbed.declined.is_empty() || is_crowded(&cx.config, &sibling, &unseen) {
                context.merge(set.context()).map_err(|_| Refusal::TooLarge)?;
                sibling = absorbed.write;
                declined = absorbed.declined;
            }
        }
        // The context covers versions from other replicas, and the local ones that the write replaces.
        let read = Sibling { replaced: std::mem::take(&mut sibling.replaced), ..Sibling::default() };
        let replaced = set.iter().filter(|(dot, _)| context.contains(*dot)).map(|(_, other)| other);
        sibling.replaced = write_ids(&replaced.chain([&read]).collect::<Vec<_>>());
        for sibling in declined.into_iter().chain([sibling]) {
            set.put(&context, actor, sibling).map_err(|error| match error {
                ClockError::ActorReused { .. } => Refusal::Context,
                _ => Refusal::TooLarge,
            })?;
        }
        if set.len() > cx.config.siblings_max {
            return Err(Refusal::TooLarge);
        }
        let record = Record::Causal(set);
        let bytes = record.encode();
        if bytes.len() > cx.config.record_bytes_max {
            return Err(Refusal::TooLarge);
        }
        Ok((Answer::Record(Some(bytes.clone())), Some(Change::encoded(record, bytes))))
    }
}

/// Vetoes the purge of a tombstone that this replica has not held for long enough.
fn check_purge(cx: &Ctx, held: &mut Held, call: CallId) -> Result<(), Refusal> {
    let is_purge = call.attempt >= CallId::PURGE_ATTEMPT;
    if is_purge && held.traits().tombstone.is_some() && !cx.may_purge(held.written) {
        return Err(Refusal::Changed);
    }
    Ok(())
}

/// Decodes and checks a record that is to be merged, and makes this node's later versions exceed it.
fn admit_record(
    cx: &mut Ctx,
    key: &Key,
    manner: Manner,
    other: &Bytes,
    source: Source,
) -> Result<Incoming, Refusal> {
    // The union of what each replica admitted must fit, or the replicas could not converge.
    let unions = if manner == Manner::Causal { unions(cx.view.replicas.max(cx.next_replicas())) } else { 1 };
    if source == Source::Coordinator && other.len() > cx.config.record_bytes_max.saturating_mul(unions) {
        return Err(Refusal::TooLarge);
    }
    // This pins a network buffer only until the write is durable. The storage gets a copy.
    let bytes = other.clone();
    let other = Record::decode(&bytes).map_err(|_| Refusal::Malformed)?;
    if other.manner() != manner {
        return Err(Refusal::Manner(manner));
    }
    if matches!(other, Record::Crdt(_)) != cx.data_type_of(key.keyspace).is_some() {
        return Err(Refusal::Keyspace);
    }
    match &other {
        Record::LastWriter(latest) => {
            // This node's later timestamps must exceed it.
            let observed = cx.clock.observe(cx.now, latest.stamp.hybrid);
            if source == Source::Coordinator {
                observed.map_err(|_| Refusal::Drift)?;
            }
        }
        Record::Register(tagged) if !cx.ordinals.observe(tagged.tag) => return Err(Refusal::Malformed),
        _ => {}
    }
    Ok(Incoming { record: other, bytes, source })
}

/// Merges in a mode where both records can add to the result.
fn join(record: Option<&Record>, incoming: Incoming) -> Applied {
    let Incoming { record: other, bytes, source } = incoming;
    let mut merged = record.cloned().unwrap_or_else(|| Record::empty(other.manner()));
    // The other replica may leave with the only copy of a chosen value, so a higher promise must not keep it
    // out.
    let takeover = match source {
        Source::Coordinator => Takeover::Late,
        Source::Replica => Takeover::Whole,
    };
    // The merge keeps the removals of a copy that has missed two compactions. It drops the other updates, so
    // it must not count toward their level.
    let answer = match (&merged, &other, source) {
        (Record::Crdt(ours), Record::Crdt(theirs), Source::Coordinator) if ours.has_compacted(theirs) => {
            Answer::Refused(Refusal::Changed)
        }
        _ => Answer::Done,
    };
    if !merged.merge(&other, takeover)? {
        return Ok((answer, None));
    }
    let change = if merged == other { Change::encoded(other, bytes) } else { Change::to(merged) };
    Ok((answer, Some(change)))
}

/// Applies an update to a set, map or counter, whose record has `stored_len` bytes.
fn update(
    cx: &mut Ctx,
    key: &Key,
    record: Option<&Record>,
    stored_len: usize,
    value: Option<&Bytes>,
) -> Applied {
    let (_, update) = Ticket::split(value).ok_or(Refusal::Malformed)?;
    let update = Update::decode(update).map_err(|_| Refusal::Malformed)?;
    if cx.data_type_of(key.keyspace) != Some(update.data_type) {
        return Err(Refusal::Keyspace);
    }
    // A joining replica may lack the record, and would write in a generation that the others have compacted.
    if !cx.is_current_replica(key) {
        return Err(Refusal::NotOwner);
    }
    let mut state = match record {
        Some(Record::Crdt(state)) => state.clone(),
        Some(_) => return Err(Refusal::Keyspace),
        None => Box::default(),
    };
    let random = cx.rng.next_u64() as u32;
    state.apply(&update, cx.actor, random, cx.majority_wall().unwrap_or(Time::ZERO))?;
    let record = Record::Crdt(state);
    let bytes = record.encode();
    // Merges can exceed the limit, and a removal must then still work.
    if bytes.len() > cx.config.record_bytes_max.max(stored_len) {
        return Err(Refusal::TooLarge);
    }
    Ok((Answer::Record(Some(bytes.clone())), Some(Change::encoded(record, bytes))))
}

/// Paxos phase 1: promises a ballot, unless a higher one was promised.
fn prepare(cx: &mut Ctx, mut acceptor: Acceptor, bytes: Option<&Bytes>, ballot: Ordinal) -> Applied {
    if !cx.ordinals.observe(ballot) {
        return Err(Refusal::Malformed);
    }
    if ballot < acceptor.promised {
        return Ok((Answer::Outbid(acceptor.promised), None));
    }
    if ballot == acceptor.promised {
        // A repeated request, whose reply was lost.
        return Ok((Answer::Promised(bytes.cloned()), None));
    }
    acceptor.promised = ballot;
    let record = Record::Consensus(acceptor);
    let bytes = record.encode();
    Ok((Answer::Promised(Some(bytes.clone())), Some(Change::encoded(record, bytes))))
}

/// Paxos phase 2: accepts a value, unless a higher ballot was promised.
fn accept(cx: &mut Ctx, mut acceptor: Acceptor, proposal: &Bytes, promise: Option<Ordinal>) -> Applied {
    if proposal.len() > cx.config.record_bytes_max {
        return Err(Refusal::TooLarge);
    }
    let mut reader = Reader::new(proposal.clone());
    let proposal = read_proposal(&mut reader).map_err(|_| Refusal::Malformed)?;
    let is_sound = cx.ordinals.observe(proposal.ballot)
        && promise.is_none_or(|promise| promise > proposal.ballot && cx.ordinals.observe(promise));
    if !is_sound {
        return Err(Refusal::Malformed);
    }
    if proposal.ballot == acceptor.accepted.ballot && !acceptor.is_copy {
        // A repeat, or anti-entropy delivered it first, without the promise that the proposer relies on.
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
