//! Hinted handoff (Dynamo, section 4.6): another node keeps a write that a replica has missed, and delivers
//! it later.
//!
//! A hint is a record together with the replica that it is meant for. It arises in two ways:
//!
//! - A write has met its level, and a replica has still not acknowledged it after a delay. The coordinator
//!   keeps the hint ([`HintedHandoff::track`]).
//! - A write with a [sloppy quorum](crate::level::Sloppy) asks a fallback node to keep the hint
//!   ([`HintedHandoff::requested`]).
//!
//! The driver stores hints ([`Output::KeepHint`]) in the [queue](crate::hints), and decides when to
//! [replay](HintedHandoff::replay) them. A replay is an ordinary write request, which the replica merges, so
//! it may be late or repeated. Hints expire before tombstones are purged, so a hint cannot bring back a
//! deleted value.
//!
//! Reads do not see hints. A stored hint therefore counts toward a sloppy write, but never toward a
//! [`Level`](crate::Level).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, Time};
use quorate_storage::Key;
use quorate_storage::io::Urgency;

use crate::replication::context::Ctx;
use crate::replication::peers::Peers;
use crate::types::config::{HandOff, reply_timeout};
use crate::types::error::Refusal;
use crate::types::io::{Delivery, HintId, Output};
use crate::types::keyspace::Manner;
use crate::types::message::{Answer, Ask, CallId, Reply, Request};
use crate::types::view::Member;

/// The hints that this node is about to store, and those that it is delivering.
#[derive(Clone, Debug, Default)]
pub(crate) struct HintedHandoff {
    /// The ID of the latest hint that was given to the driver.
    last_hint: u64,
    /// The latest hint that the driver has stored or rejected.
    last_answered: u64,
    /// The length of the driver's queue, if no hint was added since it reported that.
    queued: Option<usize>,
    /// The requests to answer when the driver has stored their hints.
    storing: BTreeMap<HintId, (NodeId, CallId)>,
    /// Writes that become hints unless their replicas acknowledge first, by operation number.
    partial: BTreeMap<u64, Box<TrackedWrite>>,
    /// Hints in flight, by request number.
    replays: BTreeMap<u64, Replay>,
    /// When each partial write or replay is due, with its number.
    timers: BTreeSet<(Time, u64)>,
}

/// A write that has met its level, and that some replicas have not acknowledged.
#[derive(Clone, Debug)]
pub(crate) struct PartialWrite {
    pub(crate) number: u64,
    pub(crate) key: Key,
    pub(crate) record: Bytes,
    /// The replicas that have not acknowledged.
    pub(crate) lacking: Vec<NodeId>,
    pub(crate) sent_at: Time,
}

#[derive(Clone, Debug)]
struct TrackedWrite {
    write: PartialWrite,
    /// When to store hints for the replicas that still lack the write.
    hint_at: Time,
}

/// A hint in flight.
#[derive(Clone, Debug)]
struct Replay {
    id: HintId,
    /// The recipients that have not answered. One of each set must store the hint.
    sets: Vec<Vec<NodeId>>,
    /// When the replay counts as unanswered.
    until: Time,
    /// Up to this time, `until` is extended while the link is busy.
    deadline: Time,
}

impl HintedHandoff {
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.timers.first().map(|(time, _)| *time)
    }

    pub(crate) fn queued(&self) -> Option<usize> {
        self.queued
    }

    pub(crate) fn set_queued(&mut self, count: usize) {
        self.queued = (self.unstored() == 0).then_some(count);
    }

    /// How many hints the driver has yet to store or reject.
    pub(crate) fn unstored(&self) -> usize {
        self.last_hint.saturating_sub(self.last_answered) as usize
    }

    /// Acts as a fallback node: stores a hint for a coordinator that cannot reach the replica `owner`.
    pub(crate) fn requested(&mut self, cx: &mut Ctx, request: Request, owner: NodeId, record: Bytes) {
        let Request { from, epoch, call, key, manner } = request;
        let admitted = cx.check_epoch(from, epoch).and_then(|()| match cx.manner_of(key.keyspace) {
            None => Err(Refusal::Keyspace),
            Some(known) if known != manner || known == Manner::Consensus => Err(Refusal::Manner(known)),
            Some(_) if record.len() > cx.config.record_bytes_max => Err(Refusal::TooLarge),
            Some(_) if !cx.owners(&key).has(owner) => Err(Refusal::NotOwner),
            Some(_) if self.storing.len() >= cx.config.requests_max => Err(Refusal::Overloaded),
            Some(_) => Ok(()),
        });
        if let Err(refusal) = admitted {
            return cx.reply(from, call, Answer::Refused(refusal));
        }
        let id = self.store(cx, owner, key, record);
        self.storing.insert(id, (from, call));
    }

    fn store(&mut self, cx: &mut Ctx, owner: NodeId, key: Key, record: Bytes) -> HintId {
        self.last_hint += 1;
        self.queued = None;
        let id = HintId(self.last_hint);
        cx.outbox.push(Output::KeepHint { id, owner, key, record });
        id
    }

    /// The driver has stored or rejected a hint. Only now may a fallback node answer, because the coordinator
    /// counts the hint as a copy.
    pub(crate) fn stored(&mut self, cx: &mut Ctx, id: HintId, kept: bool) {
        self.last_answered = self.last_answered.max(id.0);
        let Some((to, call)) = self.storing.remove(&id) else { return };
        cx.reply(to, call, if kept { Answer::Done } else { Answer::Refused(Refusal::Overloaded) });
    }

    /// Sends a stored hint to its target.
    pub(crate) fn replay(&mut self, cx: &mut Ctx, id: HintId, owner: NodeId, key: &Key, record: Bytes) {
        let Some(manner) = cx.manner_of(key.keyspace).filter(|manner| *manner != Manner::Consensus) else {
            // Its keyspace was removed from the configuration.
            return cx.outbox.push(Output::Replayed { id, delivered: Delivery::Refused });
        };
        if self.replays.len() >= REPLAYS_MAX {
            return cx.outbox.push(Output::Replayed { id, delivered: Delivery::Unanswered });
        }
        // The hint may be the only copy of the write. During a membership change, it must therefore reach
        // both the current and the new replicas. Any replica of a set will do if the target is not in that
        // set, or if this node was removed and must not wait.
        let is_listed = cx.view.member(cx.config.node).is_some();
        let recipients = |set: &[Member]| {
            let set: Vec<NodeId> = set.iter().map(|member| member.node).collect();
            if is_listed && set.contains(&owner) { vec![owner] } else { set }
        };
        let sets: Vec<_> = cx.owners(key).sets().map(recipients).collect();
        let call = cx.new_call();
        for owner in sets.iter().flatten().collect::<BTreeSet<_>>() {
            cx.send_bulk_request(*owner, call, key, manner, Ask::Write { record: record.clone() });
        }
        let until = cx.now + reply_timeout(cx.config.resend_after, record.len());
        let deadline = cx.now + cx.config.operation_max;
        self.replays.insert(call.operation, Replay { id, sets, until, deadline });
        self.timers.insert((until, call.operation));
    }

    /// Stores hints for the replicas that do not acknowledge the write within the configured delay.
    pub(crate) fn track(&mut self, cx: &Ctx, write: PartialWrite) {
        let HandOff::After(delay) = cx.config.hand_off else { return };
        // Beyond the limit, the write is left to read repair and anti-entropy.
        if self.partial.len() < cx.config.operations_max {
            let hint_at = cx.now + delay;
            self.timers.insert((hint_at, write.number));
            self.partial.insert(write.number, Box::new(TrackedWrite { write, hint_at }));
        }
    }

    /// Handles a reply to a replay or a partial write. Returns the response time of the latter.
    pub(crate) fn answered(&mut self, cx: &mut Ctx, reply: Reply, answer: &Answer) -> Option<Duration> {
        self.replay_answered(cx, reply, answer);
        if *answer != Answer::Done {
            return None;
        }
        self.write_acknowledged(cx, reply)
    }

    /// Ends a replay once each of its sets has stored the hint, or one of them has no recipient left.
    fn replay_answered(&mut self, cx: &mut Ctx, reply: Reply, answer: &Answer) {
        let number = reply.call.operation;
        let Some(replay) = self.replays.get_mut(&number) else { return };
        let delivered = match answer {
            Answer::Done => Delivery::Done,
            // The replica has merged the hint of a set, map or counter whose generation it had compacted. A
            // repeat can add nothing.
            Answer::Refused(Refusal::Changed) => Delivery::Done,
            Answer::Refused(refusal) if refusal.is_final() => Delivery::Refused,
            _ => Delivery::Unanswered,
        };
        if delivered == Delivery::Done {
            replay.sets.retain(|set| !set.contains(&reply.from));
        } else {
            for set in &mut replay.sets {
                set.retain(|recipient| *recipient != reply.from);
            }
        }
        if replay.sets.is_empty() || replay.sets.iter().any(Vec::is_empty) {
            cx.outbox.push(Output::Replayed { id: replay.id, delivered });
            self.timers.remove(&(replay.until, number));
            self.replays.remove(&number);
        }
    }

    /// A slow replica has stored a partial write after all, so it needs no hint. Returns its response time.
    fn write_acknowledged(&mut self, cx: &Ctx, reply: Reply) -> Option<Duration> {
        let number = reply.call.operation;
        let TrackedWrite { write, hint_at } = &mut **self.partial.get_mut(&number)?;
        let at = write.lacking.iter().position(|node| *node == reply.from)?;
        write.lacking.remove(at);
        let took = cx.now.since(write.sent_at);
        if write.lacking.is_empty() {
            self.timers.remove(&(*hint_at, number));
            self.partial.remove(&number);
        }
        Some(took)
    }

    /// Ends the overdue replays, and turns the overdue partial writes into hints.
    pub(crate) fn wake(&mut self, cx: &mut Ctx, peers: &mut Peers) {
        while let Some(&(time, number)) = self.timers.first().filter(|(time, _)| *time <= cx.now) {
            self.timers.remove(&(time, number));
            if let Some(replay) = self.replays.remove(&number) {
                self.replay_overdue(cx, peers, number, replay);
            }
            if let Some(TrackedWrite { write, .. }) = self.partial.remove(&number).as_deref() {
                let this = cx.config.node;
                for owner in write.lacking.iter().filter(|owner| **owner != this) {
                    self.store(cx, *owner, write.key.clone(), write.record.clone());
                }
            }
        }
    }

    fn replay_overdue(&mut self, cx: &mut Ctx, peers: &mut Peers, number: u64, replay: Replay) {
        // On a slow link, the hint may still be queued behind large messages. A repeat would only add to
        // them.
        let is_link_busy = cx.now < replay.deadline
            && replay.sets.iter().flatten().any(|recipient| peers.probe(cx, *recipient, Urgency::Bulk));
        if is_link_busy {
            let until = cx.now + cx.config.resend_after.saturating_mul(5);
            self.timers.insert((until, number));
            self.replays.insert(number, Replay { until, ..replay });
        } else {
            cx.outbox.push(Output::Replayed { id: replay.id, delivered: Delivery::Unanswered });
        }
    }
}

/// The maximum number of hints in flight.
const REPLAYS_MAX: usize = 1024;
