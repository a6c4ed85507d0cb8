//! Scheduled and manual fault injection.

use std::collections::btree_map::Entry;
use std::time::Duration;

use quorate_core::{NodeId, Rng, Time};

use super::{Held, Item, Slot, Step, StepKind, Waiting, World};
use crate::clock::Clock;
use crate::faults::Faults;
use crate::network::Link;
use crate::node::{Node, Start};
use crate::reduction::FaultKind;
use crate::scheduler::{Effect, Injection, LinkFault, Scheduled, Scheduler};
use crate::trace::{Loss, What};
use crate::violation::Violation;

impl<N: Node> World<N> {
    /// Starts fault injection, which lasts until [`heal`](World::heal).
    ///
    /// A second call replaces the settings and picks new clock errors. Faults in progress end as scheduled.
    /// [`Seeds`](crate::Seeds) fails the run if `faults` has a disk fault that [`Node::disk_faults`] does not
    /// declare.
    #[doc(alias("fault injection", "nemesis"))]
    pub fn unleash(&mut self, faults: Faults) {
        self.generation += 1;
        self.network.set_link(faults.link.clone());
        self.allowance.set_down_max(faults.down_max);
        self.trace.note_unleashed(faults.disks.beyond(&N::disk_faults(), "Node::disk_faults"));
        self.scheduler.faults = Some(faults);
        for id in self.nodes().collect::<Vec<_>>() {
            self.set_clock(id);
            self.reset_timer(id);
        }
        for kind in Scheduler::RECURRING {
            self.schedule_next(kind);
        }
    }

    /// Stops fault injection: resets all links, stops clock drift, and restarts or resumes all nodes.
    ///
    /// Delayed messages keep their arrival times, and clocks keep their offsets. Disk faults that a node
    /// injects itself are not affected.
    ///
    /// # Errors
    ///
    /// Fails if a node cannot restart or an invariant is violated.
    pub fn heal(&mut self) -> Result<(), Violation> {
        self.generation += 1;
        self.scheduler.faults = None;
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
        let now = clock.read(self.now);
        let wall = clock.wall();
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

    /// Pauses a node. It handles the deferred events in order when it resumes. Overlapping pauses last until
    /// the later end.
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

    pub(super) fn inject(&mut self, event: Scheduled) -> Result<(), Violation> {
        match event {
            Scheduled::Restart(node, life) => {
                // If the node has restarted and crashed again, a later restart is scheduled.
                let is_same = self.slots.get(&node).is_some_and(|slot| slot.life == life);
                if is_same { self.start(node) } else { Ok(()) }
            }
            Scheduled::Heal(number) => {
                self.heal_fault(number);
                Ok(())
            }
            Scheduled::LeaderCrash(fault, node) => {
                let downtime = self.scheduler.leader_downtime(|seed| {
                    // The first draw decided that the leader crashes.
                    let mut rng = fault.rng(seed);
                    rng.next_u64();
                    rng
                });
                downtime.map_or(Ok(()), |lasting| self.crash_within_limits(node, lasting))
            }
            Scheduled::Recurring(kind) => {
                let nodes: Vec<_> = self.nodes().collect();
                let running: Vec<_> = self.alive().map(|(id, node)| (id, node.prominent())).collect();
                let injection = self.scheduler.draw(kind, self.now, &nodes, &running);
                let result = injection.map_or(Ok(()), |injection| self.apply(injection));
                self.schedule_next(kind);
                result
            }
        }
    }

    fn apply(&mut self, Injection { effect, lasting }: Injection) -> Result<(), Violation> {
        match effect {
            Effect::Links(fault) => {
                let number = match fault {
                    LinkFault::Cut(links) => self.cut(links),
                    LinkFault::Slow(links, factor) => self.slow(links, factor),
                    LinkFault::Clog(links, until) => self.clog(links, until),
                };
                self.push_fault(self.now + lasting, Scheduled::Heal(number));
            }
            Effect::Crash(nodes) => {
                for (node, extra) in nodes {
                    self.crash_within_limits(node, lasting + extra)?;
                }
            }
            Effect::Pause(node) => self.pause(node, lasting),
            Effect::Stall(node) => self.stall(node, lasting),
            Effect::Jump { node, ahead, wall } => self.leap(node, ahead, wall),
        }
        Ok(())
    }

    /// May schedule a crash of a newly elected leader.
    pub(super) fn on_elected(&mut self, node: NodeId) {
        if let Some((at, crash)) = self.scheduler.on_elected(node, self.now) {
            self.push_fault(at, crash);
        }
    }

    fn crash_within_limits(&mut self, node: NodeId, lasting: Duration) -> Result<(), Violation> {
        if self.allowance.one_more() { self.crash_for(node, lasting) } else { Ok(()) }
    }

    fn count_down(&self) {
        self.allowance.set_down(self.slots.values().filter(|slot| !slot.up).count());
    }

    /// Crashes a node, and schedules its restart.
    pub(super) fn crash_for(&mut self, node: NodeId, lasting: Duration) -> Result<(), Violation> {
        let Some(life) = self.slots.get(&node).filter(|slot| slot.up).map(|slot| slot.life) else {
            return Ok(());
        };
        self.crash(node)?;
        self.push_fault(self.now + lasting, Scheduled::Restart(node, life));
        Ok(())
    }

    fn schedule_next(&mut self, kind: FaultKind) {
        if let Some(at) = self.scheduler.next(kind, self.now) {
            self.push_fault(at, Scheduled::Recurring(kind));
        }
    }

    fn push_fault(&mut self, at: Time, fault: Scheduled) {
        self.queue.push(at, Item::Fault { generation: self.generation, fault });
    }
}

// Arbitrary odd multipliers that separate the random streams.
pub(super) const GENERATION: u64 = 0xe703_7ed1_a0b4_28db;
pub(super) const NODE: u64 = 0x8ebc_6af0_9c88_c6e3;
const LIFE: u64 = 0x5899_65cc_7537_4cc3;
