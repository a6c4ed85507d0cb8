//! Scheduled and manual fault injection.

use std::collections::btree_map::Entry;
use std::time::Duration;

use quorate_core::{NodeId, Rng, Time};

use super::clocks::{either_way, nanos};
use super::{Held, Item, Slot, Step, StepKind, Waiting, World};
use crate::clock::Clock;
use crate::faults::{Faults, Rhythm, Victim};
use crate::network::Link;
use crate::node::{Node, Start};
use crate::reduction::{Strike, StrikeKind};
use crate::trace::{Loss, What};
use crate::violation::Violation;

pub(super) enum Fault {
    /// A recurring fault, which schedules its successor.
    Rhythmic(StrikeKind),
    Mend(u64),
    Coup(Strike, NodeId),
    /// Restarts the node if this incarnation is the one that is down.
    Restart(NodeId, u64),
}

impl<N: Node> World<N> {
    /// Starts fault injection, which lasts until [`heal`](World::heal).
    ///
    /// A second call replaces the settings and picks new clock errors. Faults in progress end as scheduled.
    /// [`Seeds`](crate::Seeds) fails the run if `faults` has a disk fault that [`Node::disk_faults`] does not declare.
    #[doc(alias("fault injection", "nemesis"))]
    pub fn unleash(&mut self, faults: Faults) {
        self.reign += 1;
        self.network.set_link(faults.link.clone());
        self.allowance.set_down_max(faults.down_max);
        self.trace.note_unleashed(faults.disks.beyond(&N::disk_faults(), "Node::disk_faults"));
        self.faults = Some(faults);
        for id in self.nodes().collect::<Vec<_>>() {
            self.set_clock(id);
            self.reset_timer(id);
        }
        for kind in RHYTHMIC {
            self.schedule_next(kind);
        }
    }

    /// Stops fault injection: resets all links, stops clock drift, and restarts or resumes all nodes.
    ///
    /// Delayed messages keep their arrival times, and clocks keep their offsets. Disk faults that a node injects itself
    /// are not affected.
    ///
    /// # Errors
    ///
    /// Fails if a node cannot restart or an invariant is violated.
    pub fn heal(&mut self) -> Result<(), Violation> {
        self.reign += 1;
        self.faults = None;
        self.allowance.set_down_max(None);
        self.network.heal();
        self.network.set_link(Link::quiet());
        self.trace.advance(self.now);
        self.trace.record(|| What::Healed);
        for id in self.nodes().collect::<Vec<_>>() {
            if let Some(clock) = self.clocks.get_mut(&id) {
                clock.set_drift(self.now, 0);
            }
            if !self.is_up(id) {
                self.start(id)?;
            } else if let Some(slot) = self.slots.get_mut(&id) {
                slot.paused_until = self.now;
                slot.stalled_until = self.now;
                let life = slot.life;
                self.queue.push(self.now, Item::Wake { node: id, life });
                self.reset_timer(id);
            }
        }
        Ok(())
    }

    /// Crashes a node and discards its pending tasks and timer. Does nothing if it is down.
    ///
    /// # Errors
    ///
    /// Fails if an invariant is violated.
    pub fn crash(&mut self, node: NodeId) -> Result<(), Violation> {
        let Some(slot) = self.slots.get_mut(&node).filter(|slot| slot.up) else {
            return Ok(());
        };
        slot.up = false;
        // Messages deferred during a pause are lost with the process.
        let unheard: Vec<_> = slot.held.drain().collect();
        drop(slot.stalled.drain());
        self.trace.event(self.now, StepKind::Crashed.code(), node.get());
        self.trace.record(|| What::Crashed { node });
        for held in unheard {
            if let Held::Message(letter) = held {
                self.lose(&letter, Loss::Down);
            }
        }
        self.count_down();
        self.check(Step { at: self.now, node: Some(node), kind: StepKind::Crashed })
    }

    /// Starts a new node or restarts a crashed one. Does nothing if it is up.
    ///
    /// # Errors
    ///
    /// Fails if the closure given to [`new`](World::new) fails or an invariant is violated.
    #[doc(alias = "restart")]
    pub fn start(&mut self, id: NodeId) -> Result<(), Violation> {
        if self.is_up(id) {
            return Ok(());
        }
        let (life, previous) = match self.slots.remove(&id) {
            Some(slot) => (slot.life + 1, Some(slot.node)),
            None => (0, None),
        };
        if let Entry::Vacant(place) = self.clocks.entry(id) {
            place.insert(Clock::new());
            self.set_clock(id);
        }
        let clock = self.clocks.entry(id).or_insert_with(Clock::new);
        let (now, wall) = (clock.read(self.now), clock.wall());
        let rng = Rng::from_seed(self.seed ^ id.get().wrapping_mul(NODE) ^ life.wrapping_mul(LIFE));
        let allowance = self.allowance.clone();
        let start = Start { node: id, life, now, previous, rng, wall, allowance };
        self.trace.event(self.now, StepKind::Started.code(), id.get());
        self.trace.record(|| What::Started { node: id, life });
        let node = (self.start)(start).inspect_err(|violation| self.tell(Some(id), violation))?;
        let slot = Slot {
            node,
            up: true,
            life,
            paused_until: self.now,
            stalled_until: self.now,
            held: Waiting::new(),
            stalled: Waiting::new(),
            timer: Time::MAX,
            role: "",
        };
        self.slots.insert(id, slot);
        self.count_down();
        self.drain(id)?;
        self.check(Step { at: self.now, node: Some(id), kind: StepKind::Started })
    }

    /// Pauses a node. It handles the deferred events in order when it resumes. Overlapping pauses last until the later
    /// end.
    pub fn pause(&mut self, node: NodeId, lasting: Duration) {
        if let Some(slot) = self.slots.get_mut(&node) {
            slot.paused_until = slot.paused_until.max(self.now + lasting);
            let wake = Item::Wake { node, life: slot.life };
            self.queue.push(slot.paused_until, wake);
            self.trace.event(self.now, StepKind::Paused.code(), node.get());
            self.trace.record(|| What::Paused { node, lasting });
        }
    }

    /// Stalls a node's disk, deferring its [disk tasks](Node::is_disk_task) for `lasting`.
    pub fn stall(&mut self, node: NodeId, lasting: Duration) {
        if let Some(slot) = self.slots.get_mut(&node) {
            slot.stalled_until = slot.stalled_until.max(self.now + lasting);
            let wake = Item::Wake { node, life: slot.life };
            self.queue.push(slot.stalled_until, wake);
            self.trace.event(self.now, StepKind::Stalled.code(), node.get());
            self.trace.record(|| What::Stalled { node, lasting });
        }
    }

    pub(super) fn strike(&mut self, fault: Fault) -> Result<(), Violation> {
        match fault {
            Fault::Restart(node, life) => {
                // It may have been started and have crashed again, and then has its own time to come back.
                let is_same = self.slots.get(&node).is_some_and(|slot| slot.life == life);
                if is_same { self.start(node) } else { Ok(()) }
            }
            Fault::Mend(number) => {
                self.mend(number);
                Ok(())
            }
            Fault::Coup(strike, node) => {
                let coup = self.faults.as_ref().and_then(|faults| faults.coups.clone());
                match coup.filter(|_| self.is_up(node)) {
                    Some(coup) => {
                        let mut rng = strike.rng(self.seed);
                        let _ = rng.next_u64();
                        self.crash_within_limits(node, rng.duration(coup.lasting))
                    }
                    None => Ok(()),
                }
            }
            Fault::Rhythmic(kind) => {
                let result = self.strike_by_rhythm(kind);
                self.schedule_next(kind);
                result
            }
        }
    }

    fn strike_by_rhythm(&mut self, kind: StrikeKind) -> Result<(), Violation> {
        let Some(rhythm) = self.rhythm(kind) else { return Ok(()) };
        let Some(strike) = self.next_strike(kind) else { return Ok(()) };
        let mut rng = strike.rng(self.seed);
        let lasting = rng.duration(rhythm.lasting);
        match kind {
            StrikeKind::Cut | StrikeKind::Slow | StrikeKind::Clog => {
                self.strike_links(kind, lasting, &mut rng)
            }
            StrikeKind::Crash => {
                let victims = self.faults.as_ref().map_or(&[][..], |faults| &faults.victims);
                let victim = victims.get(rng.index(victims.len())).copied().unwrap_or(Victim::One);
                for node in self.victims(victim, &mut rng) {
                    self.crash_within_limits(node, lasting + rng.duration(Duration::ZERO..lasting / 4))?;
                }
            }
            StrikeKind::Pause => {
                self.victims(Victim::One, &mut rng).into_iter().for_each(|node| self.pause(node, lasting));
            }
            StrikeKind::Stall => {
                let victim = if rng.chance(400_000) { Victim::Prominent } else { Victim::One };
                self.victims(victim, &mut rng).into_iter().for_each(|node| self.stall(node, lasting));
            }
            StrikeKind::Jump => {
                let most = self.faults.as_ref().map_or(Duration::ZERO, |faults| faults.clocks.jump_max);
                let ahead = rng.duration(Duration::ZERO..most);
                let wall = either_way(&mut rng, nanos(most));
                self.victims(Victim::One, &mut rng).into_iter().for_each(|node| self.leap(node, ahead, wall));
            }
            StrikeKind::Coup => {}
        }
        Ok(())
    }

    /// May schedule a crash of a newly elected leader.
    pub(super) fn plot(&mut self, node: NodeId) {
        let Some(coup) = self.faults.as_ref().and_then(|faults| faults.coups.clone()) else {
            return;
        };
        let Some(strike) = self.next_strike(StrikeKind::Coup) else { return };
        let mut rng = strike.rng(self.seed);
        if rng.chance(coup.chance) {
            let at = self.now + rng.duration(coup.after);
            self.push_fault(at, Fault::Coup(strike, node));
        }
    }

    fn victims(&mut self, victim: Victim, rng: &mut Rng) -> Vec<NodeId> {
        let mut alive: Vec<_> = self.alive().map(|(id, node)| (id, node.prominent())).collect();
        if victim == Victim::Prominent && alive.iter().any(|(_, prominent)| *prominent) {
            alive.retain(|(_, prominent)| *prominent);
        }
        if victim == Victim::All || alive.is_empty() {
            return alive.into_iter().map(|(id, _)| id).collect();
        }
        vec![alive[rng.index(alive.len())].0]
    }

    fn crash_within_limits(&mut self, node: NodeId, lasting: Duration) -> Result<(), Violation> {
        if self.allowance.one_more() { self.crash_for(node, lasting) } else { Ok(()) }
    }

    fn count_down(&self) {
        self.allowance.set_down(self.slots.values().filter(|slot| !slot.up).count());
    }

    /// Crashes a node, and starts it again after a while.
    pub(super) fn crash_for(&mut self, node: NodeId, lasting: Duration) -> Result<(), Violation> {
        let Some(life) = self.slots.get(&node).filter(|slot| slot.up).map(|slot| slot.life) else {
            return Ok(());
        };
        self.crash(node)?;
        self.push_fault(self.now + lasting, Fault::Restart(node, life));
        Ok(())
    }

    /// Numbers a fault; `None` for one that a reduction leaves out.
    fn next_strike(&mut self, kind: StrikeKind) -> Option<Strike> {
        let count = self.strikes.entry(kind).or_default();
        let strike = Strike { kind, number: *count };
        *count += 1;
        if self.reduction.without_faults.contains(&strike) {
            return None;
        }
        self.trace.struck(strike);
        Some(strike)
    }

    fn rhythm(&self, kind: StrikeKind) -> Option<Rhythm> {
        self.faults.as_ref()?.rhythm(kind)
    }

    fn schedule_next(&mut self, kind: StrikeKind) {
        if let Some(rhythm) = self.rhythm(kind) {
            let number = self.strikes.get(&kind).copied().unwrap_or(0);
            let mut rng = Strike { kind, number }.timing_rng(self.seed);
            let at = rhythm.next(self.now, &mut rng);
            self.push_fault(at, Fault::Rhythmic(kind));
        }
    }

    pub(super) fn push_fault(&mut self, at: Time, fault: Fault) {
        self.queue.push(at, Item::Fault { reign: self.reign, fault });
    }
}

const RHYTHMIC: [StrikeKind; 7] = [
    StrikeKind::Cut,
    StrikeKind::Slow,
    StrikeKind::Clog,
    StrikeKind::Crash,
    StrikeKind::Pause,
    StrikeKind::Stall,
    StrikeKind::Jump,
];
// Odd numbers without a pattern, by which the draws for different purposes are kept apart.
pub(super) const REIGN: u64 = 0xe703_7ed1_a0b4_28db;
pub(super) const NODE: u64 = 0x8ebc_6af0_9c88_c6e3;
const LIFE: u64 = 0x5899_65cc_7537_4cc3;
