//! Hinted handoff: the coordinator or a fallback node keeps the writes that a replica missed.
//!
//! The driver stores hints ([`Output::KeepHint`]) and replays them ([`Input::Replay`](crate::Input::Replay)). A stored
//! hint counts toward a [`Sloppy`](crate::Sloppy) write, but not toward a [`Level`](crate::Level).

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::{NodeId, Time};

use crate::error::Refusal;
use crate::io::Urgency;
use crate::key::Key;
use crate::leaderless::config::{HandOff, reply_timeout};
use crate::leaderless::coordinator::is_final;
use crate::leaderless::hints::Delivery;
use crate::leaderless::io::{HintId, Output};
use crate::leaderless::message::{Answer, Ask, Body, CallId, Epoch};
use crate::leaderless::node::Node;
use crate::manner::Manner;

/// Hints that are being kept, and writes whose owners have not all answered.
#[derive(Clone, Debug, Default)]
pub(crate) struct Handing {
    last: u64,
    /// Who waits to hear that a hint is kept.
    keeping: BTreeMap<HintId, (NodeId, CallId)>,
    /// Writes that are answered, by the operation's number.
    lingering: BTreeMap<u64, Box<Lingering>>,
    /// Hints on their way to their owner, by the number of their request.
    replays: BTreeMap<u64, Replay>,
    timers: BTreeSet<(Time, u64)>,
}

#[derive(Clone, Debug)]
struct Lingering {
    key: Key,
    record: Bytes,
    lacking: Vec<NodeId>,
    /// When they were asked.
    asked: Time,
    until: Time,
}

#[derive(Clone, Debug)]
struct Replay {
    id: HintId,
    /// Who has not answered of those that it was sent to.
    owners: Vec<NodeId>,
    until: Time,
    /// Until then, the wait is extended while the link is busy.
    deadline: Time,
}

impl Handing {
    pub(crate) fn wake(&self) -> Option<Time> {
        self.timers.first().map(|(time, _)| *time)
    }
}

impl Node {
    #[expect(clippy::too_many_arguments, reason = "they are the fields of one message")]
    /// Another node can't reach an owner, and asks this one to keep a record for it.
    pub(crate) fn hint_requested(
        &mut self,
        from: NodeId,
        epoch: Epoch,
        call: CallId,
        key: Key,
        manner: Manner,
        owner: NodeId,
        record: Bytes,
    ) {
        let refusal = if epoch != self.epoch {
            Some(self.refuse_epoch(from, epoch))
        } else {
            match self.manner_of(key.keyspace) {
                None => Some(Refusal::Keyspace),
                Some(known) if known != manner => Some(Refusal::Manner(known)),
                Some(_) if manner == Manner::Consensus => Some(Refusal::Manner(manner)),
                Some(_) if record.len() > self.config.record_bytes_max => Some(Refusal::TooLarge),
                Some(_) if !self.view.owners(&*self.config.strategy, &key).has(owner) => {
                    Some(Refusal::NotOwner)
                }
                Some(_) if self.handing.keeping.len() >= self.config.requests_max => {
                    Some(Refusal::Overloaded)
                }
                Some(_) => None,
            }
        };
        if let Some(refusal) = refusal {
            self.send(from, Body::Reply { call, answer: Answer::Refused(refusal) }, Urgency::Normal);
            return;
        }
        let id = self.keep_hint(owner, key, record);
        self.handing.keeping.insert(id, (from, call));
    }

    fn keep_hint(&mut self, owner: NodeId, key: Key, record: Bytes) -> HintId {
        self.handing.last += 1;
        let id = HintId(self.handing.last);
        self.outbox.push(Output::KeepHint { id, owner, key, record });
        id
    }

    pub(crate) fn hint_kept(&mut self, id: HintId, kept: bool) {
        let Some((to, call)) = self.handing.keeping.remove(&id) else { return };
        let answer = if kept { Answer::Done } else { Answer::Refused(Refusal::Overloaded) };
        self.send(to, Body::Reply { call, answer }, Urgency::Normal);
    }

    /// A kept hint is to go to its owner.
    pub(crate) fn replay(&mut self, id: HintId, owner: NodeId, key: Key, record: Bytes) {
        let manner = self.manner_of(key.keyspace).filter(|manner| *manner != Manner::Consensus);
        let Some(manner) = manner else {
            // Its keyspace was taken out of the configuration.
            return self.outbox.push(Output::Replayed { id, delivered: Delivery::Refused });
        };
        if self.handing.replays.len() >= REPLAYS_MAX {
            return self.outbox.push(Output::Replayed { id, delivered: Delivery::Unanswered });
        }
        let today = self.view.owners(&*self.config.strategy, &key);
        // If it owns the key no more, the hint may still be the only copy: the owners of today get it.
        let owners: Vec<NodeId> = if today.has(owner) {
            vec![owner]
        } else {
            today.all().into_iter().map(|member| member.node).collect()
        };
        let number = self.coordinator.number();
        let until = self.now + reply_timeout(self.config.resend_after, record.len());
        let deadline = self.now + self.config.operation_max;
        self.handing.replays.insert(number, Replay { id, owners: owners.clone(), until, deadline });
        self.handing.timers.insert((until, number));
        let call = CallId { boot: self.boot, operation: number, attempt: 0 };
        for owner in owners {
            let (key, ask) = (key.clone(), Ask::Write { record: record.clone() });
            self.send(owner, Body::Request { call, key, manner, ask }, Urgency::Bulk);
        }
    }

    /// A write is answered; whoever has not acknowledged it by then gets a hint.
    pub(crate) fn linger(
        &mut self,
        number: u64,
        key: &Key,
        record: Bytes,
        lacking: Vec<NodeId>,
        asked: Time,
    ) {
        let HandOff::After(pause) = self.config.hand_off else { return };
        if lacking.is_empty() || self.handing.lingering.len() >= self.config.operations_max {
            return;
        }
        let until = self.now + pause;
        self.handing.timers.insert((until, number));
        let key = key.clone();
        let lingering = Lingering { key, record, lacking, asked, until };
        self.handing.lingering.insert(number, Box::new(lingering));
    }

    /// An answer to something that no operation waits for any more.
    pub(crate) fn answered_late(&mut self, from: NodeId, number: u64, answer: &Answer) {
        if let Some(replay) =
            self.handing.replays.get_mut(&number).filter(|replay| replay.owners.contains(&from))
        {
            replay.owners.retain(|owner| *owner != from);
            let delivered = match answer {
                Answer::Done => Delivery::Done,
                Answer::Refused(refusal) if is_final(*refusal) => Delivery::Refused,
                _ => Delivery::Unanswered,
            };
            if delivered == Delivery::Done || replay.owners.is_empty() {
                let (id, until) = (replay.id, replay.until);
                self.handing.replays.remove(&number);
                self.handing.timers.remove(&(until, number));
                self.outbox.push(Output::Replayed { id, delivered });
            }
        }
        let Some(lingering) = self.handing.lingering.get_mut(&number) else { return };
        if *answer == Answer::Done && lingering.lacking.contains(&from) {
            lingering.lacking.retain(|node| *node != from);
            self.tail.times.written(self.now.since(lingering.asked));
        }
        if lingering.lacking.is_empty() {
            let until = lingering.until;
            self.handing.lingering.remove(&number);
            self.handing.timers.remove(&(until, number));
        }
    }

    pub(crate) fn wake_handing(&mut self) {
        while let Some((time, number)) = self.handing.timers.first().copied() {
            if time > self.now {
                return;
            }
            self.handing.timers.remove(&(time, number));
            if let Some(replay) = self.handing.replays.remove(&number) {
                if self.now < replay.deadline
                    && replay.owners.iter().any(|owner| self.probe(*owner, Urgency::Bulk))
                {
                    let until = self.now + self.config.resend_after.saturating_mul(5);
                    self.handing.timers.insert((until, number));
                    self.handing.replays.insert(number, Replay { until, ..replay });
                } else {
                    self.outbox.push(Output::Replayed { id: replay.id, delivered: Delivery::Unanswered });
                }
            }
            if let Some(lingering) = self.handing.lingering.remove(&number) {
                let Lingering { key, record, lacking, .. } = *lingering;
                let this = self.config.node;
                for owner in lacking.into_iter().filter(|owner| *owner != this) {
                    self.keep_hint(owner, key.clone(), record.clone());
                }
            }
        }
    }
}

/// How many hints may be on their way to their owners.
const REPLAYS_MAX: usize = 1024;
