//! The write path: assigns a timestamp, dot or tag, then replicates the record.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use quorate_causality::{DottedSet, VersionVector};
use quorate_core::{NodeId, StoreId};
use quorate_storage::internal::clock::NoStamp;

use super::overtaken::{Verdict, note_overtaken, verdict};
use super::pending::{Pending, Phase};
use super::read::durability;
use super::round::State;
use super::{Coordinator, Effect, First, MALFORMED, UNEXPECTED};
use crate::replication::context::Ctx;
use crate::replication::hinted_handoff::PartialWrite;
use crate::types::config::HandOff;
use crate::types::error::{Error, Refusal};
use crate::types::message::{Answer, Ask, Reply};
use crate::types::operation::{Action, Context, Done, Seen};
use crate::types::record::{Latest, Record, Sibling, Tagged, find, write_id, writes};
use crate::types::session::{Dependencies, Settled};
use crate::types::version::Stamp;

impl Coordinator {
    /// Timestamps a last-writer-wins value, later than all that the writer and its session have seen.
    pub(super) fn start_latest(&mut self, cx: &mut Ctx, mut pending: Box<Pending>) {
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
        after = after.max(dependencies.latest());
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
        let expires = context.ttl.as_deref().map(|ttl| hybrid.time() + *ttl);
        let record =
            Record::LastWriter(Latest { stamp, value: value.clone(), dependencies, expires }).encode();
        let context = Context { seen: Seen::Stamp(stamp), ..Context::default() };
        pending.overtaken.sent.get_or_insert(cx.now);
        self.write(cx, pending, record, context, None);
    }

    /// Asks a replica to assign a dot to a causal value.
    pub(super) fn start_mint(&mut self, cx: &mut Ctx, mut pending: Box<Pending>) {
        let (Action::Put { value, context, .. } | Action::PutSloppy { value, context, .. }) = &pending.action
        else {
            return self.put(pending);
        };
        let writes = context.writes.clone();
        let context = match &context.seen {
            Seen::Dots(dots) => dots.clone(),
            Seen::Nothing | Seen::Stamp(_) => Box::new(VersionVector::new()),
        };
        let dependencies: Dependencies =
            pending.session.as_ref().map(|token| token.dependencies.clone()).unwrap_or_default();
        // A replica that has left since may have assigned a dot, although it refused the repeated request.
        let is_doubled = pending.maybe_written;
        let ask = Ask::Mint { context, writes, value: value.clone(), dependencies, is_doubled };
        let asks = pending.ask_all(cx, ask);
        pending.phase = Phase::Mint;
        self.begin(cx, &mut pending, asks, First::One);
        self.put(pending);
    }

    /// Retries a silent replica once, then asks the others in turn. If several assign a dot, the write ID identifies
    /// the duplicates.
    pub(super) fn ask_for_dot_again(&mut self, cx: &mut Ctx, pending: &mut Pending) {
        let entries = &pending.round.entries;
        let sent: Vec<usize> = (0..entries.len()).filter(|at| entries[*at].state == State::Sent).collect();
        // This node's own requests have no write ID, so no second replica is asked while one is pending.
        let is_own = sent.iter().any(|at| entries[*at].node == cx.config.node);
        let next = entries.iter().position(|entry| entry.state == State::Unsent);
        let next = next.filter(|_| !is_own && pending.round.has_resent);
        pending.round.has_resent = true;
        if let Some(next) = next {
            self.ask_another_for_dot(cx, pending, next);
        }
        for at in sent.into_iter().filter(|_| !is_own) {
            // The replica may have stored the write and restarted, so a refusal of this request does not show that the
            // first failed.
            pending.maybe_written = true;
            pending.ask(cx, at);
        }
    }

    fn ask_another_for_dot(&mut self, cx: &mut Ctx, pending: &mut Pending, at: usize) {
        if pending.round.entries.iter().any(|entry| entry.state == State::Sent) {
            for entry in &mut pending.round.entries {
                if let Ask::Mint { is_doubled, .. } = &mut entry.ask {
                    *is_doubled = true;
                }
            }
        }
        pending.ask(cx, at);
    }

    /// Asks the next replica for a dot after a refusal.
    pub(super) fn mint_elsewhere(&mut self, cx: &mut Ctx, mut pending: Box<Pending>, refusal: Refusal) {
        if pending.is_update(cx) {
            return self.update_refused(cx, pending, refusal);
        }
        let entries = &pending.round.entries;
        let next = entries.iter().position(|entry| entry.state == State::Unsent);
        let is_awaited = entries.iter().any(|entry| entry.state == State::Sent);
        match next {
            Some(next) if !refusal.is_final() || refusal == Refusal::Damaged => {
                self.ask_another_for_dot(cx, &mut pending, next);
                self.put(pending);
            }
            // Another replica was asked too, and may have assigned it.
            _ if is_awaited => self.put(pending),
            None if !refusal.is_final() => {
                if refusal == Refusal::Behind {
                    let error = if pending.maybe_written { pending.failure() } else { Error::Behind };
                    return self.finish(cx, pending, Err(error));
                }
                // All refusals are temporary, so start again after a pause.
                pending.phase = Phase::Pause { until: cx.now + cx.config.resend_after };
                self.put(pending);
            }
            _ => self.give_up(cx, pending),
        }
    }

    pub(super) fn on_mint(&mut self, cx: &mut Ctx, mut pending: Box<Pending>, reply: Reply, answer: Answer) {
        let Answer::Record(Some(bytes)) = answer else {
            return self.drop_reply(cx, pending, reply, UNEXPECTED);
        };
        if pending.is_update(cx) {
            return self.on_updated(cx, pending, reply, bytes);
        }
        let Ok(Record::Causal(mut set)) = Record::decode(&bytes) else {
            return self.drop_reply(cx, pending, reply, MALFORMED);
        };
        let (Action::Put { context, .. } | Action::PutSloppy { context, .. }) = &pending.action else {
            return self.put(pending);
        };
        let Reply { from, call, .. } = reply;
        let has_it = Some(reply);
        pending.maybe_written = true;
        if from == cx.config.node {
            let own = Some((cx.actor, set.context().get(cx.actor)));
            let context = after_write(&set, context, own);
            return self.write(cx, pending, bytes, context, has_it);
        }
        // A replica that has not answered may assign a dot too. All copies of the write must say so.
        let is_doubled =
            pending.round.entries.iter().any(|entry| entry.node != from && entry.state == State::Sent);
        let found = find(&mut set, write_id(call, is_doubled));
        let context = after_write(&set, context, found.map(|(dot, _)| (dot.actor(), dot.counter())));
        if found.is_some_and(|(_, is_news)| is_news) {
            return self.write(cx, pending, Record::Causal(set).encode(), context, None);
        }
        self.write(cx, pending, bytes, context, has_it);
    }

    /// Sends a record to the replicas.
    pub(super) fn write(
        &mut self,
        cx: &mut Ctx,
        mut pending: Box<Pending>,
        record: Bytes,
        context: Context,
        has_it: Option<Reply>,
    ) {
        let lacks = |node| has_it.is_none_or(|by| by.from != node || by.epoch != cx.epoch);
        let asks = pending.ask_those(cx, Ask::Write { record: record.clone() }, lacks);
        pending.phase = Phase::Write { record, context };
        pending.overtaken.owners.clear();
        pending.overtaken.tied.clear();
        pending.overtaken.is_awaited = false;
        self.begin(cx, &mut pending, asks, First::Everyone);
        ask_fallbacks(cx, &mut pending, |cx, _, owner| cx.is_suspected(owner));
        if let Some(by) = has_it {
            pending.round.tally.acknowledge(by.from, by.store, by.epoch, pending.attempt);
        }
        self.write_met(cx, pending);
    }

    pub(super) fn on_write(&mut self, cx: &mut Ctx, mut pending: Box<Pending>, reply: Reply, answer: Answer) {
        match answer {
            Answer::Done => {}
            Answer::Later { stamp, held } => note_overtaken(cx, &mut pending, reply.from, stamp, held),
            _ => return self.drop_reply(cx, pending, reply, UNEXPECTED),
        }
        if pending.owners.has(reply.from) {
            pending.round.tally.acknowledge(reply.from, reply.store, pending.epoch, pending.attempt);
        } else {
            pending.fallbacks.insert(reply.from);
        }
        if let Phase::Repair { .. } = pending.phase {
            self.repair_met(cx, pending)
        } else {
            self.write_met(cx, pending)
        }
    }

    fn write_met(&mut self, cx: &mut Ctx, mut pending: Box<Pending>) {
        if !is_written(cx, &pending) {
            return self.put(pending);
        }
        match verdict(cx, &pending) {
            Verdict::Stands => self.written(cx, pending),
            Verdict::Awaits => {
                pending.overtaken.is_awaited = true;
                self.put(pending);
            }
            Verdict::Again => self.stamp_again(cx, pending),
        }
    }

    /// Finishes a write that has met its level.
    pub(super) fn written(&mut self, cx: &mut Ctx, mut pending: Box<Pending>) {
        if let Err(error) = pending.check_applier(cx) {
            return self.finish(cx, pending, Err(error));
        }
        let owners = pending.owners.sets().flatten().map(|member| member.node);
        let mut lacking: Vec<NodeId> = owners.filter(|node| !pending.round.tally.has(*node)).collect();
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
            if settled < Settled::Everywhere {
                self.follow_spread(&pending, &written, None);
            }
            pending.remember(cx, &written, settled, None);
        }
        if !lacking.is_empty() && cx.config.hand_off != HandOff::Never {
            let sent_at = pending.round.entries.iter().map(|entry| entry.asked).min().unwrap_or(cx.now);
            let number = pending.number;
            let key = pending.key.clone();
            self.effects.push_back(Effect::HandOff(PartialWrite { number, key, record, lacking, sent_at }));
        }
        let done = match (&pending.action, pending.sloppy) {
            (Action::WriteRegister { .. }, _) => Done::Set,
            (_, Some(_)) => Done::WrittenSloppy { owners: acked, hinted: pending.fallbacks.len(), context },
            (_, None) => Done::Written { acked, context },
        };
        self.finish(cx, pending, Ok(done));
    }

    /// Starts a register write by reading the highest tag, or an update by asking for tickets.
    pub(super) fn start_tag(&mut self, cx: &mut Ctx, mut pending: Box<Pending>) {
        pending.updating = Default::default();
        let asks = pending.ask_all(cx, Ask::Tag);
        pending.phase = Phase::Tag;
        self.begin(cx, &mut pending, asks, First::Everyone);
        self.put(pending);
    }

    pub(super) fn on_tag(&mut self, cx: &mut Ctx, mut pending: Box<Pending>, reply: Reply, answer: Answer) {
        if pending.is_update(cx) {
            return self.on_ticket(cx, pending, reply, answer);
        }
        let Answer::Tag(tag) = answer else {
            return self.drop_reply(cx, pending, reply, UNEXPECTED);
        };
        if !cx.ordinals.observe(tag) {
            return self.drop_reply(cx, pending, reply, "register tag out of range");
        }
        if !pending.acknowledge(reply) {
            return self.put(pending);
        }
        let Action::WriteRegister { value } = &pending.action else { return self.put(pending) };
        // The clock of ordinals has observed all tags of the quorum, so the next one is above them.
        match cx.ordinals.next() {
            Some(tag) => {
                let deleted = cx.deletion_time(value.as_ref());
                let record = Record::Register(Tagged { tag, value: value.clone(), deleted }).encode();
                self.write(cx, pending, record, Context::default(), None);
            }
            None => self.await_reservation(pending),
        }
    }
}

/// For a sloppy write, asks one fallback node to store a hint for each replica that `is_down`.
pub(super) fn ask_fallbacks(
    cx: &mut Ctx,
    pending: &mut Pending,
    is_down: fn(&Ctx, &Pending, NodeId) -> bool,
) {
    let (Phase::Write { record, .. }, Some(_)) = (&pending.phase, pending.sloppy) else { return };
    let record = record.clone();
    let mut nodes = cx.view.nodes();
    nodes.sort_by_key(|node| *node != cx.config.node);
    for owner in pending.owners.all().into_iter().map(|member| member.node) {
        // A fallback node that has refused, or was silent until this resend, is replaced.
        let entries = &pending.round.entries;
        let mut active =
            entries.iter().filter(|entry| entry.state == State::Answered || entry.asked == cx.now);
        let is_covered =
            active.any(|entry| matches!(entry.ask, Ask::Hint { owner: other, .. } if other == owner));
        if is_covered || !is_down(cx, pending, owner) {
            continue;
        }
        let is_asked = |node| entries.iter().any(|entry| entry.node == node);
        let is_free = |&node: &NodeId| !pending.owners.has(node) && !cx.is_suspected(node) && !is_asked(node);
        let Some(node) = nodes.iter().copied().find(is_free) else { return };
        let at = pending.round.add(node, Ask::Hint { owner, record: record.clone() });
        pending.ask(cx, at);
    }
}

/// Whether the level is met. For a sloppy write, fallback nodes count too.
fn is_written(cx: &Ctx, pending: &Pending) -> bool {
    let Some(sloppy) = pending.sloppy else { return pending.round.tally.is_met() };
    let owners = pending.owners.all();
    let own = owners.iter().filter(|member| pending.round.tally.has(member.node)).map(|member| member.host);
    let others = pending.fallbacks.iter().filter_map(|node| cx.view.member(*node)).map(|member| member.host);
    own.chain(others).collect::<BTreeSet<_>>().len() >= usize::from(sloppy.nodes.max(1))
}

/// The writer's context after its write: the earlier context and its own dot. If the same actor has other siblings, a
/// version vector cannot cover that dot alone, so it is left out.
fn after_write(set: &DottedSet<Sibling>, before: &Context, own: Option<(StoreId, u64)>) -> Context {
    let all = || set.context().clone();
    let mut seen = match &before.seen {
        _ if set.len() <= 1 => all(),
        Seen::Dots(dots) => (**dots).clone(),
        Seen::Nothing | Seen::Stamp(_) => VersionVector::new(),
    };
    let is_alone = |actor: StoreId| set.iter().filter(|(dot, _)| dot.actor() == actor).count() <= 1;
    if let Some(own) = own.filter(|(actor, _)| is_alone(*actor)) {
        // If that exceeds the actor limit, the writer has to read first.
        let _ = VersionVector::from_counts([own]).and_then(|own| seen.merge(&own));
    }
    let known: Vec<&Sibling> =
        set.iter().filter(|(dot, _)| seen.contains(*dot)).map(|(_, sibling)| sibling).collect();
    Context { writes: writes(&known), seen: Seen::Dots(Box::new(seen)), ttl: None }
}
