//! The write path: assigns a timestamp, dot or tag, then replicates the record.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use quorate_clocks::{DottedSet, VersionVector};
use quorate_core::{NodeId, StoreId};

use super::First;
use super::overtaken::Verdict;
use super::pending::{Pending, Phase};
use super::round::State;
use crate::clock::NoStamp;
use crate::error::{Error, Refusal};
use crate::leaderless::level::Level;
use crate::leaderless::message::{Answer, Ask, CallId, Epoch};
use crate::leaderless::node::Node;
use crate::leaderless::operation::{Action, Context, Done, Seen};
use crate::leaderless::record::{Latest, Record, Sibling, Tagged, find, writes};
use crate::leaderless::replica::write_of;
use crate::leaderless::session::{Dependencies, Settled};
use crate::leaderless::version::Stamp;

impl Node {
    /// A last-writer value gets its stamp here, after all that the writer and its session have seen.
    pub(super) fn start_latest(&mut self, mut pending: Box<Pending>) {
        let (Action::Put { value, context, .. } | Action::PutSloppy { value, context, .. }) = &pending.action
        else {
            return self.coordinator.put(pending);
        };
        let mut after = match context.seen {
            Seen::Stamp(stamp) => stamp.hybrid,
            Seen::Nothing | Seen::Dots(_) => Default::default(),
        };
        let dependencies =
            pending.session.as_ref().map(|token| token.dependencies.clone()).unwrap_or_default();
        after = after.max(dependencies.latest());
        let hybrid = match self.clock.next(self.now, after) {
            Ok(hybrid) => hybrid,
            Err(NoStamp::Unreserved) => {
                pending.wants_number = true;
                pending.phase = Phase::Waiting;
                return self.coordinator.put(pending);
            }
            Err(NoStamp::Ahead(pause)) => {
                let until = self.now + pause.max(Duration::from_millis(1));
                pending.phase = Phase::Pause { until };
                return self.coordinator.put(pending);
            }
            Err(NoStamp::Untold) => {
                let error =
                    Error::Invalid { field: "wall clock", reason: "not set; send `Input::Wall` first" };
                return self.finish(pending, Err(error));
            }
            Err(NoStamp::Drift) if pending.maybe_written => return self.give_up(pending),
            Err(NoStamp::Drift) => return self.finish(pending, Err(Error::Refused(Refusal::Drift))),
        };
        let stamp = Stamp { hybrid, store: self.store };
        let dependencies = dependencies.without_latest();
        let record = Record::LastWriter(Latest { stamp, value: value.clone(), dependencies }).encode();
        let context = Context { seen: Seen::Stamp(stamp), writes: Vec::new() };
        pending.overtaken.sent.get_or_insert(self.now);
        self.write(pending, record, context, None);
    }

    /// A causal value gets its dot from an owner.
    pub(super) fn start_mint(&mut self, mut pending: Box<Pending>) {
        let (Action::Put { value, context, .. } | Action::PutSloppy { value, context, .. }) = &pending.action
        else {
            return self.coordinator.put(pending);
        };
        let writes = context.writes.clone();
        let context = match &context.seen {
            Seen::Dots(dots) => dots.clone(),
            Seen::Nothing | Seen::Stamp(_) => Box::new(VersionVector::new()),
        };
        let dependencies: Dependencies =
            pending.session.as_ref().map(|token| token.dependencies.clone()).unwrap_or_default();
        let ask = Ask::Mint { context, writes, value: value.clone(), dependencies, is_doubled: false };
        let asks: Vec<_> = self.in_order(&pending).into_iter().map(|node| (node, ask.clone())).collect();
        pending.phase = Phase::Mint;
        let level = pending.level;
        self.begin(&mut pending, asks, level, First::One);
        self.coordinator.put(pending);
    }

    /// The owner that was asked for a dot is silent. It is asked once more, for the message may have been lost, and then one
    /// owner after another. Should several have made a dot, what they have is known for the same write by its name.
    pub(super) fn ask_for_dot_again(&mut self, pending: &mut Pending) {
        let entries = &pending.round.entries;
        let sent: Vec<usize> = (0..entries.len()).filter(|at| entries[*at].state == State::Sent).collect();
        // If it is this node's own storage that is slow, nobody else is asked: its writes have no name.
        let is_own = sent.iter().any(|at| entries[*at].node == self.config.node);
        let next = entries.iter().position(|entry| entry.state == State::Unsent);
        let next = next.filter(|_| !is_own && pending.round.has_resent);
        pending.round.has_resent = true;
        if let Some(next) = next {
            self.ask_another_for_dot(pending, next);
        }
        for at in sent.into_iter().filter(|_| !is_own) {
            // It may have stored the write and been restarted: a refusal of this request says nothing of the first.
            pending.maybe_written = true;
            self.ask(pending, at);
        }
    }

    fn ask_another_for_dot(&mut self, pending: &mut Pending, at: usize) {
        if pending.round.entries.iter().any(|entry| entry.state == State::Sent) {
            for entry in &mut pending.round.entries {
                if let Ask::Mint { is_doubled, .. } = &mut entry.ask {
                    *is_doubled = true;
                }
            }
        }
        self.ask(pending, at);
    }

    /// An owner has refused to make a dot: the next one is asked.
    pub(super) fn mint_elsewhere(&mut self, mut pending: Box<Pending>, refusal: Refusal) {
        let entries = &pending.round.entries;
        let next = entries.iter().position(|entry| entry.state == State::Unsent);
        let is_awaited = entries.iter().any(|entry| entry.state == State::Sent);
        match next {
            Some(next) if !super::is_final(refusal) || refusal == Refusal::Damaged => {
                self.ask_another_for_dot(&mut pending, next);
                self.coordinator.put(pending);
            }
            // Another one was asked, too, and may have made it.
            _ if is_awaited => self.coordinator.put(pending),
            None if !super::is_final(refusal) => {
                if refusal == Refusal::Behind {
                    let error = if pending.maybe_written { pending.failure() } else { Error::Behind };
                    return self.finish(pending, Err(error));
                }
                // All have refused for a reason that may pass: from the start, after a while.
                let until = self.now + self.config.resend_after;
                pending.phase = Phase::Pause { until };
                self.coordinator.put(pending);
            }
            _ => self.give_up(pending),
        }
    }

    pub(super) fn minted(
        &mut self,
        mut pending: Box<Pending>,
        from: NodeId,
        store: StoreId,
        epoch: Epoch,
        answer: Answer,
    ) {
        let Answer::Record(Some(bytes)) = answer else {
            self.refuse(from, "the reply does not match the request");
            return self.coordinator.put(pending);
        };
        let Ok(Record::Causal(mut set)) = Record::decode(&bytes) else {
            self.refuse(from, "malformed record");
            return self.coordinator.put(pending);
        };
        let (Action::Put { context, .. } | Action::PutSloppy { context, .. }) = &pending.action else {
            return self.coordinator.put(pending);
        };
        let call = CallId { boot: self.boot, operation: pending.number, attempt: pending.attempt };
        let has_it = Some((from, store, epoch));
        pending.maybe_written = true;
        if from == self.config.node {
            let own = Some((self.actor(), set.context().get(self.actor())));
            let context = after_write(&set, context, own);
            return self.write(pending, bytes, context, has_it);
        }
        // Who is asked still may make a dot, too. That is to be known wherever the write is.
        let is_doubled =
            pending.round.entries.iter().any(|entry| entry.node != from && entry.state == State::Sent);
        let found = find(&mut set, write_of(call, is_doubled));
        let context = after_write(&set, context, found.map(|(dot, _)| (dot.actor(), dot.counter())));
        if found.is_some_and(|(_, is_news)| is_news) {
            return self.write(pending, Record::Causal(set).encode(), context, None);
        }
        self.write(pending, bytes, context, has_it);
    }

    /// Spreads a record among the owners.
    pub(super) fn write(
        &mut self,
        mut pending: Box<Pending>,
        record: Bytes,
        context: Context,
        has_it: Option<(NodeId, StoreId, Epoch)>,
    ) {
        let owners = self.in_order(&pending);
        let lack = owners.into_iter().filter(|node| {
            has_it.is_none_or(|(owner, ..)| {
                owner != *node || self.epoch != has_it.map_or(self.epoch, |(_, _, epoch)| epoch)
            })
        });
        let asks: Vec<_> = lack.map(|node| (node, Ask::Write { record: record.clone() })).collect();
        pending.phase = Phase::Write { record, context };
        pending.overtaken.owners.clear();
        pending.overtaken.tied.clear();
        pending.overtaken.is_awaited = false;
        let level = pending.level;
        self.begin(&mut pending, asks, level, First::Everyone);
        self.stand_in_for_suspects(&mut pending);
        if let Some((owner, store, epoch)) = has_it {
            let attempt = pending.attempt;
            pending.round.tally.acknowledge(owner, store, epoch, attempt);
        }
        self.write_met(pending);
    }

    pub(super) fn write_answered(
        &mut self,
        mut pending: Box<Pending>,
        from: NodeId,
        store: StoreId,
        answer: Answer,
    ) {
        match answer {
            Answer::Done => {}
            Answer::Later { stamp, held } => self.note_overtaken(&mut pending, from, stamp, held),
            _ => {
                self.refuse(from, "the reply does not match the request");
                return self.coordinator.put(pending);
            }
        }
        let (epoch, attempt) = (pending.epoch, pending.attempt);
        if pending.owners.has(from) {
            pending.round.tally.acknowledge(from, store, epoch, attempt);
        } else {
            pending.stood_in.insert(from);
        }
        if let Phase::Repair { .. } = pending.phase {
            self.repair_met(pending)
        } else {
            self.write_met(pending)
        }
    }

    /// Whether the level is met; for a sloppy write, whether so many nodes have it, owners or not.
    fn is_written(&self, pending: &Pending) -> bool {
        match pending.sloppy {
            None => pending.round.tally.is_met(),
            Some(sloppy) => {
                let owners = pending.owners.all();
                let own = owners
                    .iter()
                    .filter(|member| pending.round.tally.has(member.node))
                    .map(|member| member.host);
                let others = pending
                    .stood_in
                    .iter()
                    .filter_map(|node| self.view.member(*node))
                    .map(|member| member.host);
                own.chain(others).collect::<BTreeSet<_>>().len() >= usize::from(sloppy.nodes.max(1))
            }
        }
    }

    /// A sloppy write has other nodes keep it for owners that are suspected.
    fn stand_in_for_suspects(&mut self, pending: &mut Pending) {
        let suspects = pending.owners.all().into_iter().map(|member| member.node);
        let suspects: Vec<NodeId> = suspects.filter(|node| self.is_suspected(*node)).collect();
        self.find_stand_ins(pending, &suspects);
    }

    /// And for owners that don't answer.
    pub(super) fn stand_in(&mut self, pending: &mut Pending) {
        if self.now < pending.round.resend_at {
            return;
        }
        let owners = pending.owners.all().into_iter().map(|member| member.node);
        let silent: Vec<NodeId> = owners.filter(|node| !pending.round.tally.has(*node)).collect();
        self.find_stand_ins(pending, &silent);
    }

    fn find_stand_ins(&mut self, pending: &mut Pending, owners: &[NodeId]) {
        let Phase::Write { record, .. } = &pending.phase else { return };
        if pending.sloppy.is_none() {
            return;
        }
        let record = record.clone();
        let asked =
            |pending: &Pending, node: NodeId| pending.round.entries.iter().any(|entry| entry.node == node);
        // A fallback node that has refused, or was silent until this resend, is replaced.
        let now = self.now;
        let stood_in_for = |pending: &Pending, owner: NodeId| {
            let is_for = |ask: &Ask| matches!(ask, Ask::Hint { owner: other, .. } if *other == owner);
            pending
                .round
                .entries
                .iter()
                .any(|entry| is_for(&entry.ask) && (entry.state == State::Answered || entry.asked == now))
        };
        let mut nodes = self.view.nodes();
        nodes.sort_by_key(|node| *node != self.config.node);
        for owner in owners {
            if stood_in_for(pending, *owner) {
                continue;
            }
            let free = |node: &&NodeId| {
                !pending.owners.has(**node) && !self.is_suspected(**node) && !asked(pending, **node)
            };
            let Some(node) = nodes.iter().find(free).copied() else { return };
            let ask = Ask::Hint { owner: *owner, record: record.clone() };
            let at = pending.round.add(node, ask);
            self.ask(pending, at);
        }
    }

    fn write_met(&mut self, mut pending: Box<Pending>) {
        if !self.is_written(&pending) {
            return self.coordinator.put(pending);
        }
        match self.verdict(&pending) {
            Verdict::Stands => self.written(pending),
            Verdict::Awaits => {
                pending.overtaken.is_awaited = true;
                self.coordinator.put(pending);
            }
            Verdict::Again => self.stamp_again(pending),
        }
    }

    /// So many have it, or something later.
    pub(super) fn written(&mut self, mut pending: Box<Pending>) {
        let owners = pending.owners.sets().flatten().map(|member| member.node);
        let mut lacking: Vec<NodeId> = owners.filter(|node| !pending.round.tally.has(*node)).collect();
        lacking.sort_unstable();
        lacking.dedup();
        let acked = pending.round.tally.acknowledged();
        let Phase::Write { context, record } = std::mem::replace(&mut pending.phase, Phase::Waiting) else {
            return self.coordinator.put(pending);
        };
        if pending.session.is_some() {
            // The session must find its write again, whatever else it has seen or not.
            let written = Record::decode(&record).map_or(context.seen.clone(), |record| record.seen());
            let settled = self.settled(&pending.owners, |node| pending.round.tally.has(node));
            if settled < Settled::Everywhere {
                self.follow_spread(&pending, &written, None);
            }
            self.remember(&mut pending, &written, settled, None);
        }
        let asked = pending.round.entries.iter().map(|entry| entry.asked).min().unwrap_or(self.now);
        self.linger(pending.number, &pending.key, record, lacking, asked);
        let done = match (&pending.action, pending.sloppy) {
            (Action::WriteRegister { .. }, _) => Done::Set,
            (_, Some(_)) => Done::WrittenSloppy { owners: acked, hinted: pending.stood_in.len(), context },
            (_, None) => Done::Written { acked, context },
        };
        self.finish(pending, Ok(done));
    }

    /// A register's writer first asks for the greatest tag.
    pub(super) fn start_tag(&mut self, mut pending: Box<Pending>) {
        let asks: Vec<_> = self.in_order(&pending).into_iter().map(|node| (node, Ask::Tag)).collect();
        pending.phase = Phase::Tag;
        self.begin(&mut pending, asks, Level::QUORUM, First::Everyone);
        self.coordinator.put(pending);
    }

    pub(super) fn tag_answered(
        &mut self,
        mut pending: Box<Pending>,
        from: NodeId,
        store: StoreId,
        answer: Answer,
    ) {
        let Answer::Tag(tag) = answer else {
            self.refuse(from, "the reply does not match the request");
            return self.coordinator.put(pending);
        };
        if !self.ordinals.observe(tag) {
            self.refuse(from, "register tag out of range");
            return self.coordinator.put(pending);
        }
        let (epoch, attempt) = (pending.epoch, pending.attempt);
        pending.round.tally.acknowledge(from, store, epoch, attempt);
        if !pending.round.tally.is_met() {
            return self.coordinator.put(pending);
        }
        let Action::WriteRegister { value } = &pending.action else { return self.coordinator.put(pending) };
        // The clock of ordinals has observed all tags of the quorum, so the next one is above them.
        match self.ordinals.next() {
            Some(tag) => {
                let deleted = self.deleted(value.as_ref());
                let record = Record::Register(Tagged { tag, value: value.clone(), deleted }).encode();
                self.write(pending, record, Context::default(), None);
            }
            None => {
                pending.wants_number = true;
                pending.phase = Phase::Waiting;
                self.coordinator.put(pending);
            }
        }
    }
}

/// What a writer has seen after its write: what it had seen before, and the write, `own`. If others stand beside it of the
/// same owner, a context can't name the one without the other: then it is only what was seen before.
fn after_write(set: &DottedSet<Sibling>, before: &Context, own: Option<(StoreId, u64)>) -> Context {
    let all = || set.context().clone();
    let mut seen = match &before.seen {
        _ if set.len() <= 1 => all(),
        Seen::Dots(dots) => (**dots).clone(),
        Seen::Nothing | Seen::Stamp(_) => VersionVector::new(),
    };
    let is_alone = |actor: StoreId| set.iter().filter(|(dot, _)| dot.actor() == actor).count() <= 1;
    if let Some(own) = own.filter(|(actor, _)| is_alone(*actor)) {
        // With one actor more than there may be, the writer has to read.
        let _ = VersionVector::from_counts([own]).and_then(|own| seen.merge(&own));
    }
    let known: Vec<&Sibling> =
        set.iter().filter(|(dot, _)| seen.contains(*dot)).map(|(_, sibling)| sibling).collect();
    Context { writes: writes(&known), seen: Seen::Dots(Box::new(seen)) }
}
