//! The event loop.

use std::fmt::{self, Write as _};
use std::hash::Hasher as _;

use quorate_core::{Fingerprint, NodeId, Rng, Time};

use super::{Held, Item, Letter, Slot, Step, StepKind, World};
use crate::network::Arrival;
use crate::node::NO_FINGERPRINT;
use crate::node::{Action, Event, Node};
use crate::scheduler::Scheduled;
use crate::trace::{Loss, What, cut};
use crate::violation::Violation;

impl<N: Node> World<N> {
    /// Processes the next event due by `limit`. If there is none, advances the time to `limit` and returns
    /// `false`.
    ///
    /// # Errors
    ///
    /// See [`run_until`](World::run_until).
    pub fn step(&mut self, limit: Time) -> Result<bool, Violation> {
        let Some((at, item)) = self.queue.pop(limit) else {
            self.pass_to(limit);
            return Ok(false);
        };
        self.pass_to(at);
        if !matches!(item, Item::Wake { .. }) {
            self.count_instant()?;
        }
        if self.trace.events() > self.trace.events_max() {
            let detail = format!(
                "exceeded {} events at {}; see Seeds::with_events_max",
                self.trace.events_max(),
                self.now
            );
            return Err(self.fail("a run ends", detail));
        }
        match item {
            Item::Message(letter) => self.arrive(letter)?,
            Item::Task { node, life, task } => self.come_due(node, life, Held::Task(task))?,
            Item::Timer { node, life } => self.come_due(node, life, Held::Timer(at))?,
            Item::Wake { node, life } => self.wake(node, life)?,
            Item::Fault { generation, fault } => {
                // Heals and restarts still apply after the fault settings change.
                let ends = matches!(fault, Scheduled::Heal(_) | Scheduled::Restart(..));
                if ends || generation == self.generation {
                    self.inject(fault)?;
                }
            }
        }
        Ok(true)
    }

    fn pass_to(&mut self, at: Time) {
        if at > self.now {
            self.now = at;
            self.instant_events = 0;
        }
    }

    /// Counts events at the current time to detect a livelock.
    fn count_instant(&mut self) -> Result<(), Violation> {
        self.instant_events += 1;
        if self.instant_events > INSTANT_EVENTS_MAX {
            let detail = format!(
                "{INSTANT_EVENTS_MAX} events at one instant; look for a past deadline or a zero-delay loop"
            );
            return Err(self.fail("time passes", detail));
        }
        Ok(())
    }

    fn fail(&self, invariant: &str, detail: String) -> Violation {
        let violation = Violation::new(invariant, detail);
        self.tell(None, &violation);
        violation
    }

    /// Accepts a message unless its link is cut or its recipient is down.
    fn arrive(&mut self, letter: Letter<N>) -> Result<(), Violation> {
        if !self.network.passes(letter.from, letter.to) {
            self.lose(&letter, Loss::Cut);
            return Ok(());
        }
        match self.slots.get(&letter.to).filter(|slot| slot.up).map(|slot| slot.life) {
            Some(life) => self.come_due(letter.to, life, Held::Message(letter)),
            None => {
                self.lose(&letter, Loss::Down);
                Ok(())
            }
        }
    }

    /// Delivers an event, or queues it if the node is paused or has earlier deferred events.
    fn come_due(&mut self, node: NodeId, life: u64, due: Held<N>) -> Result<(), Violation> {
        let now = self.now;
        let order = self.waited;
        let Some(slot) = self.slots.get_mut(&node).filter(|slot| slot.up && slot.life == life) else {
            return Ok(());
        };
        if slot.paused_until > now || slot.held.first().is_some() {
            self.waited += 1;
            slot.held.put(order, due);
            return Ok(());
        }
        self.take(node, order, due)
    }

    /// Delivers the oldest deferred event. It was counted when due, so only an empty wake counts toward the
    /// livelock limit.
    fn wake(&mut self, node: NodeId, life: u64) -> Result<(), Violation> {
        let now = self.now;
        let awake = |slot: &&mut Slot<N>| slot.up && slot.life == life && slot.paused_until <= now;
        let Some(slot) = self.slots.get_mut(&node).filter(awake) else { return self.count_instant() };
        // After a disk stall, its tasks are delivered in due order with the other deferred events.
        let disk = if slot.stalled_until > now { None } else { slot.stalled.first() };
        let disk_is_next = disk.is_some_and(|disk| slot.held.first().is_none_or(|held| disk < held));
        let next = if disk_is_next {
            slot.stalled.pop().map(|(order, task)| (order, Held::Task(task)))
        } else {
            slot.held.pop()
        };
        let Some((order, due)) = next else { return self.count_instant() };
        if disk.is_some() || slot.held.first().is_some() {
            self.queue.push(now, Item::Wake { node, life });
        }
        self.take(node, order, due)
    }

    fn take(&mut self, node: NodeId, order: u64, due: Held<N>) -> Result<(), Violation> {
        match due {
            Held::Message(letter) => self.deliver(letter),
            Held::Task(task) => self.run_task(node, order, task),
            Held::Timer(at) => self.run_timer(at, node),
        }
    }

    fn deliver(&mut self, mut letter: Letter<N>) -> Result<(), Violation> {
        let from = letter.from;
        let to = letter.to;
        if let Some(seed) = letter.damage {
            match N::corrupt(&letter.message, &mut Rng::from_seed(seed)) {
                Some(damaged) => letter.message = damaged,
                None => {
                    self.lose(&letter, Loss::Damaged);
                    return Ok(());
                }
            }
        }
        self.trace.advance(self.now);
        self.trace.record(|| What::Delivered {
            message: letter.number,
            from,
            to,
            sent: letter.sent,
            label: cut(N::describe(&letter.message)),
        });
        self.handle(to, StepKind::Message { from }, Event::Message { from, message: letter.message })
    }

    pub(super) fn lose(&self, letter: &Letter<N>, how: Loss) {
        self.trace.mix(letter.number << 8 | how as u64);
        self.trace.advance(self.now);
        self.trace.record(|| What::Lost {
            message: letter.number,
            from: letter.from,
            to: letter.to,
            sent: letter.sent,
            how,
            label: cut(N::describe(&letter.message)),
        });
    }

    fn run_task(&mut self, node: NodeId, order: u64, task: N::Task) -> Result<(), Violation> {
        let Some(slot) = self.slots.get_mut(&node) else { return Ok(()) };
        let waits = slot.stalled_until > self.now || slot.stalled.first().is_some_and(|first| first < order);
        if waits && N::is_disk_task(&task) {
            self.waited += 1;
            slot.stalled.put(order, task);
            return Ok(());
        }
        self.trace.advance(self.now);
        self.trace.record(|| What::Task { node, label: cut(format!("{task:?}")) });
        self.handle(node, StepKind::Task, Event::Task(task))
    }

    fn run_timer(&mut self, at: Time, node: NodeId) -> Result<(), Violation> {
        let Some(slot) = self.slots.get_mut(&node) else { return Ok(()) };
        if slot.timer != at {
            return Ok(());
        }
        slot.timer = Time::MAX;
        // Deadlines move with nearly every message, so a stale timer stays in the queue until it is due.
        let local = self.clocks.get(&node).map_or(self.now, |clock| clock.local(self.now));
        if slot.node.deadline().is_none_or(|deadline| deadline > local) {
            self.set_timer(node);
            return Ok(());
        }
        self.trace.advance(self.now);
        self.trace.record(|| What::Deadline { node });
        self.handle(node, StepKind::Deadline, Event::Deadline)
    }

    fn handle(&mut self, id: NodeId, kind: StepKind, event: Event<N>) -> Result<(), Violation> {
        self.trace.event(self.now, kind.code(), id.get());
        let local = self.clocks.get(&id).map_or(self.now, |clock| clock.read(self.now));
        let mut rises = false;
        if let Some(slot) = self.slots.get_mut(&id) {
            let before = slot.node.prominent();
            slot.node.handle(local, event);
            rises = !before && slot.node.prominent();
        }
        if rises {
            self.on_elected(id);
        }
        self.drain(id)?;
        self.check(Step { at: self.now, node: Some(id), kind })
    }

    /// Polls a node and executes its actions.
    pub(super) fn drain(&mut self, id: NodeId) -> Result<(), Violation> {
        let Some(slot) = self.slots.get_mut(&id) else {
            return Ok(());
        };
        if self.trace.is_verbose() && slot.node.role() != slot.role {
            slot.role = slot.node.role();
            let role = slot.role;
            self.trace.record(|| What::Role { node: id, role });
        }
        let mut polled = 0;
        while let Some(action) = self.slots.get_mut(&id).and_then(|slot| slot.node.poll()) {
            polled += 1;
            if polled > POLLS_MAX {
                let detail = format!(
                    "n{id}: Node::poll returned over {POLLS_MAX} actions for one event; it must return None when idle"
                );
                let violation = Violation::new("polling ends", detail);
                self.tell(Some(id), &violation);
                return Err(violation);
            }
            match action {
                Action::Send { to, message } => self.send(id, to, message),
                Action::After { delay, task } => {
                    let life = self.slots.get(&id).map_or(0, |slot| slot.life);
                    self.queue.push(self.now + delay, Item::Task { node: id, life, task });
                }
                Action::Crash { lasting } => return self.crash_for(id, lasting),
                Action::Fail(violation) => {
                    self.tell(Some(id), &violation);
                    return Err(violation);
                }
            }
        }
        if self.trace.events() % STATE_HASH_EVERY == 0 {
            if let Some(slot) = self.slots.get(&id) {
                let fingerprint = slot.node.fingerprint();
                if fingerprint != NO_FINGERPRINT {
                    self.trace.mix(fingerprint);
                }
            }
        }
        self.set_timer(id);
        Ok(())
    }

    fn send(&mut self, from: NodeId, to: NodeId, message: N::Message) {
        let sent = self.now;
        let number = self.messages;
        self.messages += 1;
        self.trace.mix(digest::<N>(number, &message));
        let fate = self.network.send(sent, from, to);
        self.trace.record(|| What::Sent { message: number, from, to });
        let letter = |damage, message| Letter { number, from, to, sent, damage, message };
        let Some(Arrival { at, damage }) = fate.first else {
            return self.lose(&letter(None, message), Loss::Dropped);
        };
        if let Some(again) = fate.second {
            self.queue.push(again.at, Item::Message(letter(again.damage, message.clone())));
        }
        self.queue.push(at, Item::Message(letter(damage, message)));
    }

    pub(super) fn set_timer(&mut self, id: NodeId) {
        let Some(slot) = self.slots.get_mut(&id) else {
            return;
        };
        if let Some(deadline) = slot.node.deadline() {
            let deadline = self.clocks.get(&id).map_or(deadline, |clock| clock.world(deadline));
            let at = deadline.max(self.now);
            if at < slot.timer {
                slot.timer = at;
                self.queue.push(at, Item::Timer { node: id, life: slot.life });
            }
        }
    }

    pub(super) fn check(&mut self, step: Step) -> Result<(), Violation> {
        let mut invariants = std::mem::take(&mut self.invariants);
        let mut result = Ok(());
        for (name, check) in &mut invariants {
            if let Err(detail) = check(self, &step) {
                let violation = Violation::new(*name, detail);
                self.tell(step.node, &violation);
                result = Err(violation);
                break;
            }
        }
        self.invariants = invariants;
        result
    }
}

/// A message's contribution to the trace hash: its own digest, or occasionally its text.
fn digest<N: Node>(number: u64, message: &N::Message) -> u64 {
    match N::digest(message) {
        Some(digest) => digest,
        None if number % TEXT_HASH_EVERY == 0 => {
            let mut text = HashText::default();
            // Hashing can't fail.
            let _ = write!(text, "{message:?}");
            text.0.finish()
        }
        None => 0,
    }
}

/// Hashes what is written to it.
#[derive(Default)]
struct HashText(Fingerprint);

impl fmt::Write for HashText {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        self.0.write(text.as_bytes());
        Ok(())
    }
}

/// More events than this at one instant are a livelock. The limit leaves room for every node of a large
/// cluster.
const INSTANT_EVENTS_MAX: u32 = 100_000;
/// More outputs than this for one event fail the run.
const POLLS_MAX: u32 = 1_000_000;
/// The interval, in events, at which a node's fingerprint is hashed into the trace. Its cost grows with the
/// state.
const STATE_HASH_EVERY: u64 = 64;
/// Of messages without a digest, one in this many is hashed into the trace as text.
const TEXT_HASH_EVERY: u64 = 16;
