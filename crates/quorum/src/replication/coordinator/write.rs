//! The write path: gives a value its version, and sends the record to all replicas.
//!
//! The write succeeds once as many replicas as its level needs (W) have stored the record durably. A replica
//! merges the record into its own, so duplicates and reordering do no harm. The replicas that have not
//! acknowledged by then are left to [hinted handoff](crate::replication::hinted_handoff). A write that fails
//! is not rolled back.
//!
//! A last-writer-wins value gets its version here, by the rules of [`write_order`](super::write_order).
//! [`causal`](super::causal) and [`register`](super::register) writes need a round for that, and then
//! continue at [`Coordinator::write`].

use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_storage::internal::clock::NoStamp;

use super::pending::{Pending, Phase};
use super::read::durability;
use super::{Coordinator, Effect, First, UNEXPECTED, sloppy};
use crate::replication::context::Ctx;
use crate::replication::hinted_handoff::PartialWrite;
use crate::types::config::HandOff;
use crate::types::error::{Error, Refusal};
use crate::types::message::{Answer, Ask, Reply};
use crate::types::operation::{Action, Context, Done};
use crate::types::record::{Latest, Record};
use crate::types::session::Durability;
use crate::types::version::{Seen, Stamp};

impl Coordinator {
    /// Timestamps a last-writer-wins value, later than all that the writer and its session have seen.
    pub(super) fn start_last_writer_wins(&mut self, cx: &mut Ctx, pending: Box<Pending>) {
        let Some(mut pending) = self.admit_timestamp(cx, pending) else { return };
        if pending.needs_timestamps(cx) {
            return self.ask_for_timestamps(cx, pending);
        }
        let (Action::Put { value, context, .. } | Action::PutSloppy { value, context, .. }) = &pending.action
        else {
            return self.put(pending);
        };
        let mut after = match context.seen {
            Seen::Stamp(stamp) => stamp.hybrid,
            Seen::Nothing | Seen::Dots(_) => Default::default(),
        };
        let dependencies =
            pending.session.as_ref().map(|token| token.dependencies.clone()).unwrap_or_default();
        after = after.max(dependencies.latest()).max(pending.order.highest);
        let hybrid = match cx.clock.next(cx.now, after) {
            Ok(hybrid) => hybrid,
            Err(NoStamp::Unreserved) => return self.await_reservation(pending),
            Err(NoStamp::Ahead(pause)) => {
                pending.phase = Phase::Pause { until: cx.now + pause.max(Duration::from_millis(1)) };
                return self.put(pending);
            }
            Err(NoStamp::Untold) => {
                let error =
                    Error::Invalid { field: "wall clock", reason: "not set; send `Input::Wall` first" };
                return self.finish(cx, pending, Err(error));
            }
            Err(NoStamp::Drift) if pending.maybe_written => return self.give_up(cx, pending),
            Err(NoStamp::Drift) => return self.finish(cx, pending, Err(Error::Refused(Refusal::Drift))),
        };
        let stamp = Stamp { hybrid, store: cx.store };
        let dependencies = dependencies.without_latest();
        // By a clock that is behind, the value could be expired before it is stored.
        let written = || hybrid.time().max(cx.majority_wall().unwrap_or(hybrid.time()));
        let expires = context.ttl.as_deref().map(|ttl| written() + *ttl);
        let record =
            Record::LastWriter(Latest { stamp, value: value.clone(), dependencies, expires }).encode();
        let context = Context { seen: Seen::Stamp(stamp), ..Context::default() };
        pending.order.highest = hybrid;
        self.write(cx, pending, record, context, None);
    }

    /// Sends a record to the replicas. `context` is for the writer's next write.
    ///
    /// `stored_by` is the reply of a replica that has stored the record while assigning its dot. That reply
    /// counts as an acknowledgement, if it is of the current epoch.
    pub(super) fn write(
        &mut self,
        cx: &mut Ctx,
        mut pending: Box<Pending>,
        record: Bytes,
        context: Context,
        stored_by: Option<Reply>,
    ) {
        let lacks = |node| stored_by.is_none_or(|by| by.from != node || by.epoch != cx.epoch);
        let asks = pending.ask_those(cx, Ask::Write { record: record.clone() }, lacks);
        pending.phase = Phase::Write { record, context };
        pending.order.superseded_at.clear();
        self.begin(cx, &mut pending, asks, First::Everyone);
        sloppy::ask_fallbacks(cx, &mut pending, |cx, _, owner| cx.is_suspected(owner));
        if let Some(by) = stored_by {
            pending.round.tally.acknowledge(by.from, by.store, by.epoch, pending.attempt);
        }
        self.write_met(cx, pending);
    }

    /// Counts the acknowledgement of a write, a hint or a read repair.
    pub(super) fn on_write(&mut self, cx: &mut Ctx, mut pending: Box<Pending>, reply: Reply, answer: Answer) {
        match answer {
            Answer::Later { stamp, .. } if pending.may_write_again() => {
                // The replica's value may have been acknowledged before this write began.
                pending.order.highest = pending.order.highest.max(stamp);
                pending.order.superseded_at.push(reply.from);
                return self.write_met(cx, pending);
            }
            Answer::Done | Answer::Later { .. } => {}
            _ => return self.drop_reply(cx, pending, reply, UNEXPECTED),
        }
        if pending.owners.has(reply.from) {
            pending.round.tally.acknowledge(reply.from, reply.store, pending.epoch, pending.attempt);
        } else {
            // Reads do not ask a fallback node, so its hint must not count toward a strict quorum.
            pending.fallbacks.insert(reply.from);
        }
        if let Phase::Repair { .. } = pending.phase {
            self.repair_met(cx, pending)
        } else {
            self.write_met(cx, pending)
        }
    }

    /// Finishes the write if enough nodes have stored it. If enough have only answered, it is sent once more.
    fn write_met(&mut self, cx: &mut Ctx, pending: Box<Pending>) {
        let tally = &pending.round.tally;
        let is_met = match pending.sloppy {
            Some(quorum) => sloppy::is_met(cx, &pending, quorum, |node| tally.has(node)),
            None => tally.is_met() && pending.covers_earlier_writes(|node| tally.has(node)),
        };
        if is_met {
            return self.written(cx, pending);
        }
        if pending.order.superseded_at.is_empty() {
            return self.put(pending);
        }
        let has_answered = |node| tally.has(node) || pending.order.superseded_at.contains(&node);
        let have_enough_answered = match pending.sloppy {
            Some(quorum) => sloppy::is_met(cx, &pending, quorum, has_answered),
            None => tally.shortfall(has_answered).is_none() && pending.covers_earlier_writes(has_answered),
        };
        if have_enough_answered { self.write_above_highest(cx, pending) } else { self.put(pending) }
    }

    /// Finishes a write that has met its level.
    fn written(&mut self, cx: &mut Ctx, mut pending: Box<Pending>) {
        debug_assert!(
            pending.sloppy.is_some() || pending.round.tally.is_met(),
            "a strict write needs its level"
        );
        let owners = pending.owners.sets().flatten().map(|member| member.node);
        let mut lacking: Vec<NodeId> = owners.filter(|node| !pending.round.tally.has(*node)).collect();
        lacking.retain(|node| !pending.order.superseded_at.contains(node));
        lacking.sort_unstable();
        lacking.dedup();
        let acked = pending.round.tally.acknowledged();
        let Phase::Write { context, record } = std::mem::replace(&mut pending.phase, Phase::Waiting) else {
            return self.put(pending);
        };
        if pending.session.is_some() {
            // The session must read its own write, whatever the returned context covers.
            let written = Record::decode(&record).map_or(context.seen.clone(), |record| record.seen());
            let settled = durability(cx, &pending.owners, |node| pending.round.tally.has(node));
            if settled < Durability::Everywhere {
                self.track_late_acks(&pending, &written, None);
            }
            pending.remember(cx, &written, settled, None);
        }
        // The remaining replicas usually acknowledge in a moment. Hinted handoff waits for that, and stores
        // hints if they do not.
        if !lacking.is_empty() && cx.config.hand_off != HandOff::Never {
            let sent_at = pending.round.entries.iter().map(|entry| entry.asked).min().unwrap_or(cx.now);
            let number = pending.number;
            let key = pending.key.clone();
            let record = record.clone();
            self.effects.push_back(Effect::HandOff(PartialWrite { number, key, record, lacking, sent_at }));
        }
        let done = match (&pending.action, pending.sloppy) {
            (Action::WriteRegister { .. }, _) => Done::Set,
            (_, Some(_)) => Done::WrittenSloppy { owners: acked, hinted: pending.fallbacks.len(), context },
            (_, None) => Done::Written { acked, context },
        };
        if pending.has_lost_applier(cx) {
            return self.confirm_update(cx, pending, record, done);
        }
        self.finish(cx, pending, Ok(done));
    }
}
