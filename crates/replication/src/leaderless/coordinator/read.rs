//! The read path: records, digests and session checks.

use bytes::Bytes;
use quorate_core::{NodeId, StoreId};

use super::pending::{Pending, Phase, Reply};
use super::{First, round::State};
use crate::error::Error;
use crate::key::Key;
use crate::leaderless::config::AskFirst;
use crate::leaderless::io::Event;
use crate::leaderless::level::Level;
use crate::leaderless::message::{Answer, Ask, Epoch};
use crate::leaderless::node::Node;
use crate::leaderless::operation::{Action, Context, Done, Seen};
use crate::leaderless::record::{Record, Takeover, digest};
use crate::leaderless::session::Settled;
use crate::leaderless::tally::Tally;
use crate::leaderless::view::Owners;
use crate::manner::{Manner, merge_all};

/// What the answers to a read come to.
pub(super) struct Found {
    pub(super) record: Record,
    /// As it is stored.
    pub(super) bytes: Bytes,
    pub(super) digest: u128,
}

impl Found {
    fn of(replies: &[(NodeId, Reply)], manner: Manner) -> Self {
        let mut records =
            replies.iter().filter_map(|(_, reply)| Some((reply.digest, reply.record.as_deref()?)));
        let Some((digest, (record, bytes))) = records.next() else {
            return Self { record: Record::empty(manner), bytes: Bytes::new(), digest: 0 };
        };
        let mut found = Self { record: record.clone(), bytes: bytes.clone(), digest };
        for (_, (record, _)) in records.filter(|(other, _)| *other != digest) {
            // Siblings beyond all bounds: what there is so far is as true as any part.
            let _ = found.record.merge(record, Takeover::Whole);
            found.digest = 0;
        }
        if found.digest == 0 {
            found.bytes = found.record.encode();
            found.digest = crate::leaderless::record::digest(Some(&found.bytes));
        }
        found
    }

    /// Whether a sibling follows a version of its own key that is not here: one that was beyond the horizon when it was written.
    fn lacks_cause(&self, key: &Key) -> bool {
        let Record::Causal(set) = &self.record else { return false };
        set.values().filter_map(|sibling| sibling.dependencies.seen(key)).any(|seen| !self.record.has(&seen))
    }
}

impl Node {
    /// Asks the owners: the first for its record, the others for a digest of theirs. Acceptors are all asked for what they
    /// have accepted, for they differ in what they have promised.
    pub(super) fn start_read(&mut self, mut pending: Box<Pending>) {
        let rest = if pending.manner == Manner::Consensus { Ask::Read } else { Ask::Digest };
        let owners = self.in_order(&pending);
        let asks = owners
            .into_iter()
            .enumerate()
            .map(|(at, node)| (node, if at == 0 { Ask::Read } else { rest.clone() }));
        let asks = asks.collect();
        let first = if self.config.ask == AskFirst::Everyone { First::Everyone } else { First::Enough };
        pending.phase = Phase::Read { replies: Vec::new(), is_behind: false };
        let level = pending.level;
        self.begin(&mut pending, asks, level, first);
        self.coordinator.put(pending);
    }

    pub(super) fn read_answered(
        &mut self,
        mut pending: Box<Pending>,
        from: NodeId,
        store: StoreId,
        answer: Answer,
    ) {
        let reply = match answer {
            Answer::Record(None) => Reply { digest: 0, record: None },
            Answer::Record(Some(bytes)) => match Record::decode(&bytes) {
                Ok(record) if record.manner() == pending.manner => {
                    if let Record::LastWriter(latest) = &record {
                        // Whoever has read it may write next, and its write comes after.
                        let _ = self.clock.observe(self.now, latest.stamp.hybrid);
                    }
                    Reply { digest: digest(Some(&bytes)), record: Some(Box::new((record, bytes))) }
                }
                _ => {
                    self.refuse(from, "malformed record");
                    return self.coordinator.put(pending);
                }
            },
            Answer::Digest(digest) => Reply { digest, record: None },
            _ => {
                self.refuse(from, "the reply does not match the request");
                return self.coordinator.put(pending);
            }
        };
        let (epoch, attempt) = (pending.epoch, pending.attempt);
        pending.round.tally.acknowledge(from, store, epoch, attempt);
        if let Phase::Read { replies, .. } = &mut pending.phase {
            match replies.iter_mut().find(|(node, _)| *node == from) {
                // A record says more than the digest of it did.
                Some((_, known)) if known.record.is_some() && !reply.is_whole() => {}
                Some((_, known)) => *known = reply,
                None => replies.push((from, reply)),
            }
        }
        if pending.round.tally.is_met() { self.read_met(pending) } else { self.coordinator.put(pending) }
    }

    /// Enough owners have answered: do they agree, and is it what the session has seen?
    fn read_met(&mut self, mut pending: Box<Pending>) {
        let Phase::Read { replies, .. } = &pending.phase else { return self.coordinator.put(pending) };
        if pending.manner == Manner::Consensus {
            return self.acceptors_read(pending);
        }
        let is_known = |reply: &Reply| {
            let same = |(_, other): &(NodeId, Reply)| other.record.is_some() && other.digest == reply.digest;
            reply.is_whole() || replies.iter().any(same)
        };
        let missing: Vec<NodeId> =
            replies.iter().filter(|(_, reply)| !is_known(reply)).map(|(node, _)| *node).collect();
        if !missing.is_empty() {
            // One that has something else may never send it: the others may be enough.
            let has_told = |node: NodeId| pending.round.tally.has(node) && !missing.contains(&node);
            if pending.round.tally.short(has_told).is_some() {
                return self.fetch(pending, &missing);
            }
        }
        if let Some(node) = self.broken_clock(replies) {
            if let Phase::Read { replies, .. } = &mut pending.phase {
                replies.retain(|(other, _)| *other != node);
            }
            pending.round.tally.withdraw(node);
            return if pending.round.tally.is_met() {
                self.read_met(pending)
            } else {
                self.look_further(pending)
            };
        }
        let found = Found::of(replies, pending.manner);
        // A digest of a record that is not here may be of just what is looked for.
        let has_told =
            |node: NodeId| replies.iter().any(|(known, _)| *known == node) && !missing.contains(&node);
        if let Some(token) = &pending.session {
            let answered = self.settled(&pending.owners, has_told);
            if found.lacks_cause(&pending.key) && answered < Settled::Quorum {
                return self.look_further(pending);
            }
            if let Some(seen) = token.dependencies.seen(&pending.key).filter(|seen| !found.record.has(seen)) {
                // A version that a quorum held can only be missing from another quorum if it was purged.
                let was_safe = token.dependencies.is_settled(&pending.key);
                let needed = if was_safe { Settled::Quorum } else { Settled::Everywhere };
                if !self.has_seen_long_ago(&pending) || answered < needed {
                    return self.look_further(pending);
                }
                // Otherwise it may have been lost with a disk or a former replica, which changes the epoch.
                let is_purged = was_safe || self.epoch == Epoch { view: 1, roster: 0 };
                let is_older = matches!(seen, Seen::Stamp(_)) && !found.record.values().is_empty();
                if let Some(token) = &mut pending.session {
                    token.dependencies.forget(&pending.key);
                }
                if !is_purged || is_older {
                    return self.finish(pending, Err(Error::SessionExpired));
                }
            }
        }
        if let Phase::Read { is_behind, .. } = &mut pending.phase {
            *is_behind = false;
        }
        pending.level = match pending.action {
            Action::Put { level, .. } => level,
            Action::PutSloppy { sloppy, .. } => Level::AtLeast(sloppy.nodes.max(1)),
            _ => return self.repair(pending, found),
        };
        // This read has checked an old session entry for a causal write.
        if let (Some(token), Some(now)) = (&mut pending.session, self.clock.seconds(self.now)) {
            token.dependencies.renew(&pending.key, now);
        }
        self.start_mint(pending);
    }

    /// Finds a replica that alone holds a last-writer-wins record from the far future, which would hide later writes.
    fn broken_clock(&self, replies: &[(NodeId, Reply)]) -> Option<NodeId> {
        let is_broken = |reply: &Reply| {
            matches!(
                reply.record.as_deref(),
                Some((Record::LastWriter(latest), _)) if self.is_implausible(latest.stamp.hybrid.time())
            ) && self.view.replicas > 1
                && replies.iter().filter(|(_, other)| other.digest == reply.digest).count() == 1
        };
        replies.iter().find(|(_, reply)| is_broken(reply)).map(|(node, _)| *node)
    }

    /// What was deleted before may have been removed since: in seconds since the start of 1970, if the time is known.
    pub(crate) fn horizon(&self) -> Option<u32> {
        let horizon = u32::try_from(self.config.tombstones_after.as_secs()).unwrap_or(u32::MAX);
        self.clock.seconds(self.now).map(|now| now.saturating_sub(horizon))
    }

    /// Whether the session saw the key so long ago that no hint or message can still carry that version.
    pub(super) fn has_seen_long_ago(&self, pending: &Pending) -> bool {
        let age = (self.config.hints.life + self.config.operation_max).as_secs();
        let before = self.clock.seconds(self.now).map_or(0, |now| u64::from(now).saturating_sub(age) as u32);
        pending.session.as_ref().is_some_and(|token| token.dependencies.is_before(&pending.key, before))
    }

    /// Asks for records whose digests differ from those that are here.
    fn fetch(&mut self, mut pending: Box<Pending>, missing: &[NodeId]) {
        let mut asked = false;
        for at in 0..pending.round.entries.len() {
            let entry = &mut pending.round.entries[at];
            if missing.contains(&entry.node) && entry.ask != Ask::Read {
                entry.ask = Ask::Read;
                self.ask(&mut pending, at);
                asked = true;
            }
        }
        if asked {
            pending.round.resend_at = self.now + self.config.resend_after;
        }
        self.coordinator.put(pending);
    }

    /// Nobody who has answered has what the session has seen: asks the others, and again those that have answered.
    fn look_further(&mut self, mut pending: Box<Pending>) {
        if let Phase::Read { is_behind, .. } = &mut pending.phase {
            *is_behind = true;
        }
        for at in 0..pending.round.entries.len() {
            pending.round.entries[at].ask = Ask::Read;
            match pending.round.entries[at].state {
                State::Unsent => self.ask(&mut pending, at),
                // It is asked again when the time for that comes.
                State::Answered => pending.round.entries[at].state = State::Sent,
                State::Sent | State::Refused(_) => {}
            }
        }
        self.coordinator.put(pending);
    }

    pub(super) fn read_done(&mut self, mut pending: Box<Pending>, merged: &Record, settled: Settled) {
        if pending.manner == Manner::Register {
            let value = merged.values().pop();
            return self.finish(pending, Ok(Done::Value(value)));
        }
        if let Some(token) = &mut pending.session {
            let mut causes = merged.dependencies();
            // Those of the key itself are in what was read, or were given up.
            causes.forget(&pending.key);
            token.dependencies.merge(&causes);
        }
        let mut values = merged.values();
        let merge = self.config.keyspaces.get(&pending.key.keyspace).and_then(|keyspace| keyspace.merge);
        if let (Some(merge), [first, others @ ..]) = (merge, &values[..]) {
            match merge_all(merge, first, others) {
                Some(merged) => values = vec![merged],
                None => self.event(Event::Unmerged { key: pending.key.clone() }),
            }
        }
        let seen = merged.seen();
        if pending.session.is_some() && settled < Settled::Everywhere && seen != Seen::Nothing {
            self.follow_spread(&pending, &seen, Some(digest(Some(&merged.encode()))));
        }
        self.remember(&mut pending, &seen, settled, merged.tombstone());
        let context = Context { seen, writes: merged.writes() };
        self.finish(pending, Ok(Done::Read { values, context }));
    }

    /// Whether the session would forget a key that no quorum is known to have, and the read can do something about it.
    pub(super) fn token_is_full(&self, pending: &Pending) -> bool {
        !pending.level.is_local()
            && pending.session.as_ref().is_some_and(|token| token.dependencies.is_full())
    }

    /// How many owners have a version, if those have it of which `has` is true. Only sessions want to know.
    pub(super) fn settled(&self, owners: &Owners, has: impl Fn(NodeId) -> bool) -> Settled {
        let meets = |level| {
            let tally = Tally::new(owners, level, self.zone(), self.epoch, 0);
            tally.short(&has).is_none()
        };
        if meets(Level::ALL) {
            Settled::Everywhere
        } else if meets(Level::QUORUM) {
            Settled::Quorum
        } else {
            Settled::Somewhere
        }
    }
}
