//! Hinted handoff: the coordinator or a fallback node keeps the writes that a replica missed.
//!
//! The driver stores hints ([`Output::KeepHint`]) and replays them ([`Input::Replay`](crate::protocol::Input::Replay)). A stored
//! hint counts toward a [`Sloppy`](crate::level::Sloppy) write, but not toward a [`Level`](crate::Level).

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

#[derive(Clone, Debug, Default)]
pub(crate) struct HintedHandoff {
    last_hint: u64,
    /// The latest hint that the driver has stored or rejected.
    last_answered: u64,
    /// The length of the driver's queue, if no hint was added since it reported that.
    queued: Option<usize>,
    /// The requests to answer when the driver has stored their hints.
    storing: BTreeMap<HintId, (NodeId, CallId)>,
    /// Writes that become hints at the given time, by operation number.
    partial: BTreeMap<u64, Box<(PartialWrite, Time)>>,
    /// Hints in flight, by request number.
    replays: BTreeMap<u64, Replay>,
    timers: BTreeSet<(Time, u64)>,
}

/// A write that has met its level, and that some replicas have not acknowledged.
#[derive(Clone, Debug)]
pub(crate) struct PartialWrite {
    pub(crate) number: u64,
    pub(crate) key: Key,
    pub(crate) record: Bytes,
    pub(crate) lacking: Vec<NodeId>,
    pub(crate) sent_at: Time,
}

#[derive(Clone, Debug)]
struct Replay {
    id: HintId,
    /// The recipients that have not answered. One of each set must store the hint.
    sets: Vec<Vec<NodeId>>,
    until: Time,
    /// Until then, the wait is extended while the link is busy.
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

    /// Stores a hint for a coordinator that cannot reach `owner`.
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
        (self.last_hint, self.queued) = (self.last_hint + 1, None);
        let id = HintId(self.last_hint);
        cx.outbox.push(Output::KeepHint { id, owner, key, record });
        id
    }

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
        // The hint may be the only copy. It must outlast a change in progress, whichever way that ends, and it must not
        // keep a removed node waiting for its target.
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
        if self.partial.len() < cx.config.operations_max {
            self.timers.insert((cx.now + delay, write.number));
            self.partial.insert(write.number, Box::new((write, cx.now + delay)));
        }
    }

    /// Handles a reply to a replay or a partial write. Returns the response time of the latter.
    pub(crate) fn answered(&mut self, cx: &mut Ctx, reply: Reply, answer: &Answer) -> Option<Duration> {
        let from = reply.from;
        let number = reply.call.operation;
        if let Some(replay) = self.replays.get_mut(&number) {
            let delivered = match answer {
                Answer::Done => Delivery::Done,
                Answer::Refused(refusal) if refusal.is_final() => Delivery::Refused,
                _ => Delivery::Unanswered,
            };
            replay.sets.retain(|set| delivered != Delivery::Done || !set.contains(&from));
            replay.sets.iter_mut().for_each(|set| set.retain(|owner| *owner != from));
            if replay.sets.is_empty() || replay.sets.iter().any(Vec::is_empty) {
                cx.outbox.push(Output::Replayed { id: replay.id, delivered });
                self.timers.remove(&(replay.until, number));
                self.replays.remove(&number);
            }
        }
        let (write, until) = &mut **self.partial.get_mut(&number).filter(|_| *answer == Answer::Done)?;
        write.lacking.remove(write.lacking.iter().position(|node| *node == from)?);
        let took = cx.now.since(write.sent_at);
        if write.lacking.is_empty() {
            self.timers.remove(&(*until, number));
            self.partial.remove(&number);
        }
        Some(took)
    }

    pub(crate) fn wake(&mut self, cx: &mut Ctx, peers: &mut Peers) {
        while let Some(&(time, number)) = self.timers.first().filter(|(time, _)| *time <= cx.now) {
            self.timers.remove(&(time, number));
            if let Some(replay) = self.replays.remove(&number) {
                let may_wait = cx.now < replay.deadline;
                if may_wait
                    && replay.sets.iter().flatten().any(|owner| peers.probe(cx, *owner, Urgency::Bulk))
                {
                    let until = cx.now + cx.config.resend_after.saturating_mul(5);
                    self.timers.insert((until, number));
                    self.replays.insert(number, Replay { until, ..replay });
                } else {
                    cx.outbox.push(Output::Replayed { id: replay.id, delivered: Delivery::Unanswered });
                }
            }
            if let Some((write, _)) = self.partial.remove(&number).as_deref() {
                let this = cx.config.node;
                for owner in write.lacking.iter().filter(|owner| **owner != this) {
                    self.store(cx, *owner, write.key.clone(), write.record.clone());
                }
            }
        }
    }
}

/// The maximum number of hints in flight.
const REPLAYS_MAX: usize = 1024;
