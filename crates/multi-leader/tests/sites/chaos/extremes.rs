//! Conditions that are rare in production: clocks that are days apart, records and repairs beyond their caps,
//! many restarts, and corrupt records that cannot be repaired because a site is dead.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, Rng};
use quorate_multi_leader::protocol::Node;
use quorate_sim::{Swarm, Violation};

use crate::sites::host::{ask, restart, run_for, site};
use crate::sites::{Sites, delete, isolate, put, rot, view};
use crate::world::Book;

pub(super) struct Extremes {
    /// The largest offset of a wall clock.
    pub(super) days: u64,
    /// Whether a message holds only one long value.
    has_small_messages: bool,
    /// Whether sites restart so often that contexts are pruned.
    restarts: bool,
    /// How many records are damaged. A site repairs 64 at a time.
    damaged: u64,
    rng: Rng,
}

impl Extremes {
    pub(super) fn draw(swarm: &mut Swarm) -> Self {
        Self {
            days: swarm.pick("days", &[0, 2, 400]),
            has_small_messages: swarm.chance("small messages", 600_000),
            restarts: swarm.chance("many restarts", 600_000),
            damaged: swarm.pick("damaged", &[1, 3, 3, 70]),
            rng: swarm.rng().fork(),
        }
    }

    pub(super) fn begin(&mut self, world: &mut Sites, count: u64) -> Result<(), Violation> {
        site(world, 1).hardware.borrow_mut().record_bytes_max = self.has_small_messages.then_some(4700);
        for at in 1..=count {
            let days = self.rng.range(0..2 * self.days + 1) as i64 - self.days as i64;
            world.jump(NodeId::new(at), Duration::ZERO, days * 86_400_000_000_000);
            restart(world, at)?;
        }
        Ok(())
    }

    pub(super) fn step(
        &mut self,
        world: &mut Sites,
        count: u64,
        stranger: Option<u64>,
    ) -> Result<(), Violation> {
        if self.restarts && self.rng.chance(700_000) {
            restart(world, 1)?;
            run_for(world, Duration::from_millis(self.rng.range(1..40)))?;
        }
        let collides = self.has_small_messages && self.rng.chance(150_000);
        for at in (1..=count).filter(|at| Some(*at) != stranger) {
            if at == 1 || self.rng.chance(100_000) {
                ask(
                    world,
                    at,
                    if self.rng.chance(100_000) { delete("often") } else { put("often", &at.to_string()) },
                );
            }
            if collides {
                ask(world, at, put("large", &"long".repeat(600)));
            }
        }
        Ok(())
    }

    /// The last site is dead, which leaves each topology connected. Site 2 has missed changes of the records
    /// that are corrupt at one end of its link to site 1. Later keys must still reach all live sites.
    pub(super) fn damage_beside_a_dead_site(
        &mut self,
        world: &mut Sites,
        book: &Book<Node>,
        count: u64,
        idle: Duration,
    ) -> Result<(), Violation> {
        let pause = (idle * 5).max(Duration::from_millis(300));
        let keys: Vec<String> = (0..self.damaged).map(|key| format!("damaged/{key}")).collect();
        keys.iter().for_each(|key| _ = ask(world, 1, put(key, "1")));
        run_for(world, pause)?;
        world.crash(NodeId::new(count))?;
        let cut = isolate(world, 2);
        keys.iter().for_each(|key| _ = ask(world, 1, put(key, "2")));
        ask(world, 1, delete("often"));
        run_for(world, pause)?;
        keys.iter().for_each(|key| rot(world, self.rng.range(1..3), key));
        world.heal_fault(cut);
        let later: BTreeSet<Bytes> = (1..count).map(|at| format!("later/{at}").into()).collect();
        (1..count).for_each(|at| _ = ask(world, at, put(&format!("later/{at}"), &"long".repeat(600))));
        for _ in 0..8 {
            run_for(world, pause)?;
            let views: Vec<_> =
                (1..count).map(|at| view(world, book, at, &later)).collect::<Result<_, _>>()?;
            if views.iter().all(|view| view.len() == later.len()) {
                return world.start(NodeId::new(count));
            }
        }
        Err(Violation::new("a corrupt record delays only its key", format!("site {count} is dead")))
    }
}
