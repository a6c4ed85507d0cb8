//! The first round of a causal write: one replica assigns the value's dot.
//!
//! A causal key holds a dotted version vector set (Almeida et al. 2014), which takes the place of Dynamo's
//! vector clocks. The write carries the context that its client has read. The replica drops the siblings that
//! the context covers, keeps the concurrent ones, and adds the value under a new dot. The coordinator then
//! [writes](Coordinator::write) the resulting record to the others.
//!
//! Only replicas assign dots, so a key's version vector grows with its replicas and not with its clients. If
//! the first replica is silent, a second one is asked, and the write may get two dots. Its write ID then
//! identifies the duplicate.

use quorate_clocks::{DottedSet, VersionVector};
use quorate_core::StoreId;

use super::pending::{Pending, Phase};
use super::round::State;
use super::{Coordinator, First, MALFORMED, UNEXPECTED};
use crate::replication::context::Ctx;
use crate::types::error::{Error, Refusal};
use crate::types::message::{Answer, Ask, Reply};
use crate::types::operation::{Action, Context};
use crate::types::record::{Record, Sibling, find_write, write_id, write_ids};
use crate::types::session::Dependencies;
use crate::types::version::Seen;

impl Coordinator {
    /// Asks a replica to assign a dot to a causal value.
    pub(super) fn request_dot(&mut self, cx: &mut Ctx, pending: Box<Pending>) {
        let Some(mut pending) = self.admit_write(cx, pending) else { return };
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

    /// Retries a silent replica once, then asks the others in turn. If several assign a dot, the write ID
    /// identifies the duplicates.
    pub(super) fn ask_for_dot_again(&mut self, cx: &mut Ctx, pending: &mut Pending) {
        let entries = &pending.round.entries;
        let sent: Vec<usize> = (0..entries.len()).filter(|at| entries[*at].state == State::Sent).collect();
        // This node's own requests have no write ID, so no second replica is asked while one is pending.
        let is_own = sent.iter().any(|at| entries[*at].node == cx.config.node);
        let has_retried = std::mem::replace(&mut pending.round.has_resent, true);
        if is_own {
            return;
        }
        if has_retried {
            if let Some(next) = pending.round.next_unsent() {
                self.ask_another_for_dot(cx, pending, next);
            }
        }
        for at in sent {
            // The replica may have stored the write and restarted, so a refusal of this request does not show
            // that the first failed.
            pending.maybe_written = true;
            pending.ask(cx, at);
        }
    }

    /// Asks one more replica. If an earlier one may still answer, all requests say that the write may get two
    /// dots.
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
    pub(super) fn dot_refused(&mut self, cx: &mut Ctx, mut pending: Box<Pending>, refusal: Refusal) {
        if pending.is_update(cx) {
            return self.update_refused(cx, pending, refusal);
        }
        let next = pending.round.next_unsent();
        let is_awaited = pending.round.entries.iter().any(|entry| entry.state == State::Sent);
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

    /// Takes the record to which a replica has added the write, and sends it to the other replicas.
    pub(super) fn on_dot_assigned(
        &mut self,
        cx: &mut Ctx,
        mut pending: Box<Pending>,
        reply: Reply,
        answer: Answer,
    ) {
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

        pending.maybe_written = true;
        if from == cx.config.node {
            let own = Some((cx.actor, set.context().get(cx.actor)));
            let context = after_write(&set, context, own);
            return self.write(cx, pending, bytes, context, Some(reply));
        }
        // A replica that has not answered may assign a dot too. All copies of the write must say so.
        let is_doubled =
            pending.round.entries.iter().any(|entry| entry.node != from && entry.state == State::Sent);
        let found = find_write(&mut set, write_id(call, is_doubled));
        let context = after_write(&set, context, found.map(|(dot, _)| (dot.actor(), dot.counter())));
        if found.is_some_and(|(_, has_changed)| has_changed) {
            // The replica that has answered lacks that flag too, so it gets the record like the others.
            return self.write(cx, pending, Record::Causal(set).encode(), context, None);
        }
        self.write(cx, pending, bytes, context, Some(reply));
    }
}

/// The writer's context after its write: the earlier context and its own dot. If the same actor has other
/// siblings, a version vector cannot cover that dot alone, so it is left out.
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
    Context { writes: write_ids(&known), seen: Seen::Dots(Box::new(seen)), ttl: None }
}
