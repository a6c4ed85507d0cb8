//! The read path.
//!
//! 1. The coordinator asks one replica for its record, and more for digests, until they meet the level (R).
//! 2. If a digest matches no record, the coordinator fetches that replica's record too.
//! 3. It merges the records. Newer versions replace older ones, and concurrent ones become siblings.
//! 4. In a session, it checks that the result has what the session has seen. Otherwise it asks more replicas.
//! 5. [Read repair](super::read_repair) sends the result to the stale replicas, and the client gets its
//!    reply.

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_storage::Key;

use super::pending::{Origin, Pending, Phase, ReadResult};
use super::round::State;
use super::shrink::{is_expiry_disputed, is_hidden, shrink};
use super::{Background, Coordinator, First, MALFORMED, UNEXPECTED};
use crate::replication::context::Ctx;
#[cfg(feature = "driver")]
use crate::replication::scan::agreed::Agreed;
use crate::types::config::AskFirst;
use crate::types::error::{Error, Refusal};
use crate::types::io::Event;
use crate::types::keyspace::Manner;
use crate::types::level::Level;
use crate::types::merging::merge_values;
use crate::types::message::{Answer, Ask, Reply};
use crate::types::operation::{Action, Context, Done};
use crate::types::record::{Record, Takeover, digest};
use crate::types::session::Durability;
use crate::types::tally::Tally;
use crate::types::version::Seen;
use crate::types::view::Owners;

/// The merged result of a read.
pub(super) struct Merged {
    pub(super) record: Record,
    /// The encoded record.
    pub(super) bytes: Bytes,
    /// The digest of `bytes`; zero if no replica has a record.
    pub(super) digest: u128,
}

/// Whether the result of a read keeps the guarantees of its session.
enum SessionCheck {
    Passed,
    /// The result lacks a version that the session needs, and another replica may have it.
    Behind,
    /// The session has seen a version that may have been lost.
    Expired,
}

impl Merged {
    /// Merges the records in the replies. If they are all the same, the first is used without encoding it
    /// again.
    fn of(replies: &[(NodeId, ReadResult)], manner: Manner) -> Self {
        let mut records =
            replies.iter().filter_map(|(_, reply)| Some((reply.digest, reply.record.as_deref()?)));
        let Some((digest, (record, bytes))) = records.next() else {
            return Self { record: Record::empty(manner), bytes: Bytes::new(), digest: 0 };
        };
        let mut found = Self { record: record.clone(), bytes: bytes.clone(), digest };
        for (_, (record, _)) in records.filter(|(other, _)| *other != digest) {
            // If there are too many siblings to merge, return those merged so far.
            let _ = found.record.merge(record, Takeover::Whole);
            found.digest = 0;
        }
        if found.digest == 0 {
            found.encode();
        }
        found
    }

    fn encode(&mut self) {
        self.bytes = self.record.encode();
        self.digest = digest(Some(&self.bytes));
    }

    /// Whether a sibling depends on a missing version of its own key, which was past the grace period at the
    /// write.
    fn lacks_cause(&self, key: &Key) -> bool {
        let Record::Causal(set) = &self.record else { return false };
        set.values().filter_map(|sibling| sibling.dependencies.seen(key)).any(|seen| !self.record.has(&seen))
    }
}

impl Coordinator {
    /// Asks the first replica for its record and the others for digests. All acceptors return records,
    /// because their promises differ.
    pub(super) fn start_read(&mut self, cx: &mut Ctx, mut pending: Box<Pending>) {
        let rest = if pending.manner == Manner::Consensus { Ask::Read } else { Ask::Digest };
        let mut asks = pending.ask_all(cx, rest);
        if let Some(nearest) = asks.first_mut() {
            nearest.ask = Ask::Read;
        }
        let first = match cx.config.ask {
            // This node's own record is the expired one. Another replica may lack it.
            _ if pending.origin == Origin::Background(Background::Cleanup) && pending.level == Level::ONE => {
                First::One
            }
            AskFirst::Everyone => First::Everyone,
            AskFirst::Enough { .. } => First::Enough,
        };
        pending.phase = Phase::Read { replies: Vec::new(), is_behind: false };
        self.begin(cx, &mut pending, asks, first);
        self.put(pending);
    }

    /// Takes a listed record for the answers of the replicas that have listed it, if those meet the level. The
    /// read then continues like any other, and asks replicas only if its session or a wrong clock needs that.
    #[cfg(feature = "driver")]
    pub(super) fn start_read_from(&mut self, cx: &mut Ctx, mut pending: Box<Pending>, agreed: Agreed) {
        let Agreed { epoch, record, replicas } = agreed;
        if epoch != cx.epoch
            || pending.manner == Manner::Consensus
            || Record::check(&record) != Ok(pending.manner)
        {
            return self.start_read(cx, pending);
        }
        let asks = pending.ask_all(cx, Ask::Read);
        self.begin(cx, &mut pending, asks, First::Nobody);
        for (node, store) in &replicas {
            pending.round.tally.acknowledge(*node, *store, epoch, pending.attempt);
        }
        let (Some(&(from, store)), true) = (replicas.first(), pending.round.tally.is_met()) else {
            return self.start_read(cx, pending);
        };
        let digest = digest(Some(&record));
        let mut replies = Vec::with_capacity(replicas.len());
        let round = &mut pending.round;
        for entry in round.entries.iter_mut().filter(|entry| round.tally.has(entry.node)) {
            entry.state = State::Answered;
            replies.push((entry.node, ReadResult { digest, record: None }));
        }
        pending.phase = Phase::Read { replies, is_behind: false };
        let reply = Reply { from, store, epoch, call: cx.call(pending.number, pending.attempt) };
        self.on_read(cx, pending, reply, Answer::Record(Some(record)));
    }

    /// Collects a replica's record or digest.
    pub(super) fn on_read(&mut self, cx: &mut Ctx, mut pending: Box<Pending>, reply: Reply, answer: Answer) {
        let result = match answer {
            Answer::Record(None) => ReadResult { digest: 0, record: None },
            Answer::Record(Some(bytes)) => match Record::decode(&bytes) {
                Ok(record) if record.manner() == pending.manner => {
                    if let Record::LastWriter(latest) = &record {
                        // The reader's next write must get a later timestamp.
                        let _ = cx.clock.observe(cx.now, latest.stamp.hybrid);
                    }
                    ReadResult { digest: digest(Some(&bytes)), record: Some(Box::new((record, bytes))) }
                }
                _ => return self.drop_reply(cx, pending, reply, MALFORMED),
            },
            Answer::Digest(digest) => ReadResult { digest, record: None },
            _ => return self.drop_reply(cx, pending, reply, UNEXPECTED),
        };
        let is_met = pending.acknowledge(reply);
        if let Phase::Read { replies, .. } = &mut pending.phase {
            match replies.iter_mut().find(|(node, _)| *node == reply.from) {
                // Keep a record in preference to a digest.
                Some((_, known)) if known.record.is_some() && !result.is_whole() => {}
                Some((_, known)) => *known = result,
                None => replies.push((reply.from, result)),
            }
        }
        if is_met { self.read_met(cx, pending) } else { self.put(pending) }
    }

    /// Enough replicas have answered. Checks that they agree, and that they have what the session has seen.
    fn read_met(&mut self, cx: &mut Ctx, mut pending: Box<Pending>) {
        debug_assert!(pending.round.tally.is_met(), "a read returns nothing before its level is met");
        let Phase::Read { replies, .. } = &pending.phase else { return self.put(pending) };
        if pending.manner == Manner::Consensus && !pending.is_export {
            return self.acceptors_read(cx, pending);
        }
        let is_known = |reply: &ReadResult| {
            let same =
                |(_, other): &(NodeId, ReadResult)| other.record.is_some() && other.digest == reply.digest;
            reply.is_whole() || replies.iter().any(same)
        };
        let missing: Vec<NodeId> =
            replies.iter().filter(|(_, reply)| !is_known(reply)).map(|(node, _)| *node).collect();
        // A digest that matches no record may stand for a newer version, so it cannot count toward the level.
        // Its replica may fail to send the record, so the other replies are used if they suffice.
        let counts = |node: NodeId| pending.round.tally.has(node) && !missing.contains(&node);
        if !missing.is_empty() && pending.round.tally.shortfall(counts).is_some() {
            return self.fetch_records(cx, pending, &missing);
        }
        // A record from the far future that no second replica confirms is left out, as if its replica had not
        // answered.
        if let Some(node) = replica_with_broken_clock(cx, replies) {
            if let Phase::Read { replies, .. } = &mut pending.phase {
                replies.retain(|(other, _)| *other != node);
            }
            pending.round.tally.withdraw(node);
            return if pending.round.tally.is_met() {
                self.read_met(cx, pending)
            } else {
                self.ask_remaining_replicas(cx, pending)
            };
        }
        let mut found = Merged::of(replies, pending.manner);
        if pending.is_export {
            // A restored store has no older copy, which a tombstone would have to hide.
            let record = (!found.record.holds_nothing()).then_some(found.bytes);
            return self.finish(cx, pending, Ok(Done::Value(record)));
        }
        if let Some(update) = pending.updating.unconfirmed.take() {
            let result = update.result(&found.record, pending.round.tally.standing().needed);
            return self.finish(cx, pending, result);
        }
        if shrink(cx, &pending, &mut found.record) {
            found.encode();
        }
        match check_session(cx, &mut pending, &found, &missing) {
            SessionCheck::Passed => {}
            SessionCheck::Behind => return self.ask_remaining_replicas(cx, pending),
            SessionCheck::Expired => return self.finish(cx, pending, Err(Error::SessionExpired)),
        }
        if let Phase::Read { is_behind, .. } = &mut pending.phase {
            *is_behind = false;
        }
        match pending.action {
            Action::Put { level, .. } => self.write_after_read(cx, pending, level),
            Action::PutSloppy { sloppy, .. } => {
                self.write_after_read(cx, pending, Level::AtLeast(sloppy.nodes.max(1)))
            }
            _ => self.read_repair(cx, pending, found),
        }
    }

    /// Continues a write whose session needed a read first.
    fn write_after_read(&mut self, cx: &mut Ctx, mut pending: Box<Pending>, level: Level) {
        pending.level = level;
        if pending.manner != Manner::Causal {
            return self.start_last_writer_wins(cx, pending);
        }
        // This read has checked an old session entry for a causal write.
        if let (Some(token), Some(now)) = (&mut pending.session, cx.seconds()) {
            token.dependencies.renew(&pending.key, now);
        }
        self.request_dot(cx, pending);
    }

    /// Fetches the records of which only a digest is known.
    fn fetch_records(&mut self, cx: &mut Ctx, mut pending: Box<Pending>, missing: &[NodeId]) {
        for at in 0..pending.round.entries.len() {
            let entry = &mut pending.round.entries[at];
            if missing.contains(&entry.node) && entry.ask != Ask::Read {
                entry.ask = Ask::Read;
                pending.ask(cx, at);
                pending.round.resend_at = cx.now + cx.config.resend_after;
            }
        }
        self.put(pending);
    }

    /// No reply has what the session has seen. Asks the remaining replicas, and later the others again.
    fn ask_remaining_replicas(&mut self, cx: &mut Ctx, mut pending: Box<Pending>) {
        if let Phase::Read { is_behind, .. } = &mut pending.phase {
            *is_behind = true;
        }
        for at in 0..pending.round.entries.len() {
            pending.round.entries[at].ask = Ask::Read;
            match pending.round.entries[at].state {
                State::Unsent => pending.ask(cx, at),
                // The resend timer asks it again.
                State::Answered => pending.round.entries[at].state = State::Sent,
                State::Sent | State::Refused(_) => {}
            }
        }
        self.put(pending);
    }

    /// Replies to a read, and records the result in its session. `settled` says how many replicas hold the
    /// result.
    pub(super) fn read_done(
        &mut self,
        cx: &mut Ctx,
        mut pending: Box<Pending>,
        merged: &Record,
        settled: Durability,
    ) {
        if pending.manner == Manner::Register {
            return self.finish(cx, pending, Ok(Done::Value(merged.values().pop())));
        }
        if matches!(pending.origin, Origin::Application(_)) && is_expiry_disputed(cx, merged) {
            return self.finish(cx, pending, Err(Error::Refused(Refusal::Drift)));
        }
        if let Some(token) = &mut pending.session {
            let mut causes = merged.dependencies();
            // Dependencies on this key are satisfied by the record, or were abandoned.
            causes.forget(&pending.key);
            token.dependencies.merge(&causes);
        }
        let mut values = if is_hidden(cx, merged) { Vec::new() } else { merged.values() };
        let merge = cx.config.keyspaces.get(&pending.key.keyspace).and_then(|keyspace| keyspace.merge());
        if let Some(merge) = merge {
            values = merge_values(merge, values);
            if values.len() > 1 {
                cx.event(Event::Unmerged { key: pending.key.clone() });
            }
        }
        let seen = merged.seen();
        if pending.session.is_some() && settled < Durability::Everywhere && seen != Seen::Nothing {
            self.track_late_acks(&pending, &seen, Some(digest(Some(&merged.encode()))));
        }
        pending.remember(cx, &seen, settled, merged.tombstone());
        let context = Context { seen, writes: merged.writes(), ttl: None };
        self.finish(cx, pending, Ok(Done::Read { values, context }));
    }
}

/// Checks a read's result against its session: read-your-writes, monotonic reads and the causes of what it
/// returns.
///
/// `missing` are the replicas of which only a digest is known. The session forgets a version that the replies
/// show to be gone.
fn check_session(cx: &Ctx, pending: &mut Pending, found: &Merged, missing: &[NodeId]) -> SessionCheck {
    let (Some(token), Phase::Read { replies, .. }) = (&pending.session, &pending.phase) else {
        return SessionCheck::Passed;
    };
    // A record of which only the digest is known may hold the required version.
    let has_told = |node: NodeId| replies.iter().any(|(known, _)| *known == node) && !missing.contains(&node);
    let answered = durability(cx, &pending.owners, has_told);
    if found.lacks_cause(&pending.key) && answered < Durability::Quorum {
        return SessionCheck::Behind;
    }
    let Some(seen) = token.dependencies.seen(&pending.key) else { return SessionCheck::Passed };
    if found.record.has(&seen) {
        return SessionCheck::Passed;
    }

    // The version that the session has seen is missing. If a quorum held it, it can only be missing from
    // another quorum because it was deleted and purged. Any other version may have been lost, with a disk or
    // a corrupt record.
    let was_on_quorum = token.dependencies.is_settled(&pending.key);
    let needed = if was_on_quorum { Durability::Quorum } else { Durability::Everywhere };
    if !pending.has_old_session_entry(cx) || answered < needed {
        return SessionCheck::Behind;
    }
    let has_older_value = matches!(seen, Seen::Stamp(_)) && !found.record.values().is_empty();
    if let Some(token) = &mut pending.session {
        token.dependencies.forget(&pending.key);
    }
    if !was_on_quorum || has_older_value {
        return SessionCheck::Expired;
    }
    SessionCheck::Passed
}

/// Finds a replica that alone holds a last-writer-wins record from the far future, which would hide later
/// writes.
fn replica_with_broken_clock(cx: &Ctx, replies: &[(NodeId, ReadResult)]) -> Option<NodeId> {
    let is_broken = |reply: &ReadResult| {
        matches!(
            reply.record.as_deref(),
            Some((Record::LastWriter(latest), _)) if cx.is_implausible(latest.stamp.hybrid.time())
        ) && cx.view.replicas > 1
            && replies.iter().filter(|(_, other)| other.digest == reply.digest).count() == 1
    };
    replies.iter().find(|(_, reply)| is_broken(reply)).map(|(node, _)| *node)
}

/// How widely a version is replicated, if the nodes for which `has` is true hold it.
pub(super) fn durability(cx: &Ctx, owners: &Owners, has: impl Fn(NodeId) -> bool) -> Durability {
    let meets = |level| Tally::new(owners, level, cx.zone(), cx.epoch, 0).shortfall(&has).is_none();
    if meets(Level::ALL) {
        Durability::Everywhere
    } else if meets(Level::QUORUM) {
        Durability::Quorum
    } else {
        Durability::Somewhere
    }
}
