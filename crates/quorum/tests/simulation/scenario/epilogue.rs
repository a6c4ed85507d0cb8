//! Operator tasks whose guarantees hold only in a quiet cluster with at least three replicas.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use quorate_core::NodeId;
use quorate_quorum::View;
use quorate_quorum::view::Member;
use quorate_sim::{Violation, World};

use super::super::disk::Disk;
use super::super::host::{Host, Task};
use super::super::options::CONSENSUS;
use super::{QUIET, Scenario, apart};
use crate::cluster::Steps;

impl Scenario {
    pub(super) fn epilogue(&mut self) -> Result<(), Violation> {
        let (view, options) = (self.board.notes().view.clone(), Rc::clone(&self.options));
        if view.members.len().min(view.replicas.into()) < 3 || options.sessions || !options.keeps_all() {
            return Ok(());
        }
        let others: Vec<_> =
            self.world.nodes().filter(|node| !view.is_member(*node)).map(Member::new).collect();
        if options.long_change && options.weak_writes && !others.is_empty() {
            self.keep_a_change_open(&view, others)
        } else if options.old_volumes {
            self.return_old_volumes(&view)?;
            if self.rng.chance(300_000) {
                self.await_members(&view)?;
                self.return_old_volumes(&view)?;
            }
            Ok(())
        } else if options.restores {
            self.restore_all(&view)
        } else {
            Ok(())
        }
    }

    /// Weak writes reach the leaving replicas after the transfer, and are too old for a handover when the
    /// change ends.
    fn keep_a_change_open(&mut self, view: &View, next: Vec<Member>) -> Result<(), Violation> {
        self.clients.carts.converged = None;
        let (isolated, joint) = (view.members[0].node, view.joint(next));
        let cut = self.world.cut(apart(&BTreeSet::from([isolated]), self.options.nodes));
        self.clients.burst_to(self.world.now(), isolated);
        self.serve(Duration::from_secs(1))?;
        self.world.task(view.members[1].node, Duration::ZERO, Task::View(joint));
        self.serve(Duration::from_secs(8))?;
        self.world.heal_fault(cut);
        self.world.run_until(self.world.now() + QUIET)?;
        self.rest()
    }

    /// A quorum write survives on one volume of two that return, and clients go on as soon as the nodes let
    /// them.
    fn return_old_volumes(&mut self, view: &View) -> Result<(), Violation> {
        let mut members: Vec<NodeId> = view.nodes();
        let [older, newer, stale] = [(); 3].map(|()| members.swap_remove(self.rng.index(members.len())));
        let copy = |cluster: &Self, node| cluster.world.node(node).expect("all nodes are up").copy_disk();
        // Weak writes on the older volume are given up.
        self.clients.carts.converged = None;
        let cut = self.world.cut(apart(&BTreeSet::from([stale]), self.options.nodes));
        let older_volume = copy(self, older);
        self.clients.hurry(self.world.now());
        self.serve(Duration::from_secs(2))?;
        let newer_volume = copy(self, newer);
        // A key that the cut did not touch may have been deleted and purged. A forsake lets an older copy
        // bring it back.
        let may_purge =
            self.options.keyspace == CONSENSUS && self.options.deletes > 0 && view.members.len() > 3;
        let older_volume = if may_purge { copy(self, older) } else { older_volume };
        for node in [older, newer] {
            let empty = Disk::new(&mut self.rng);
            self.swap_disk(node, empty)?;
        }
        self.world.heal_fault(cut);
        self.serve(Duration::from_secs(2))?;
        // With more replicas, the two nodes do not wait for each other, so there is no loss to accept.
        let is_loss = view.members.len().min(view.replicas.into()) == 3;
        if is_loss && (is_ready(&self.world, older) || is_ready(&self.world, newer)) {
            return Err(Violation::new("a forsake applies to one loss", format!("n{older} and n{newer}")));
        }
        self.swap_disk(older, older_volume)?;
        self.swap_disk(newer, newer_volume)?;
        let (caller, lost) = if self.rng.chance(500_000) { (older, newer) } else { (newer, older) };
        let delay = Duration::from_millis(self.rng.range(0..2) * 1_000);
        if is_loss {
            self.world.task(caller, delay, Task::Forsake(lost));
        }
        let waits_for_all = self.rng.chance(500_000);
        self.world.demand("a forsake ends the wait", QUIET, |world| {
            is_ready(world, older) && (!waits_for_all || is_ready(world, newer))
        })?;
        self.read_all()
    }

    /// Restores all members. A quorum write may be in one backup only, because another is from a node that
    /// has lost its disk.
    fn restore_all(&mut self, view: &View) -> Result<(), Violation> {
        let mut members: Vec<NodeId> = view.nodes();
        let [wiped, stale] = [(); 2].map(|()| members.swap_remove(self.rng.index(members.len())));
        self.clients.carts.converged = None;
        let cut = self.world.cut(apart(&BTreeSet::from([stale]), self.options.nodes));
        self.clients.hurry(self.world.now());
        self.serve(Duration::from_secs(2))?;
        let empty = Disk::new(&mut self.rng);
        self.swap_disk(wiped, empty)?;
        self.world.run_until(self.world.now() + self.rng.duration(Duration::ZERO..Duration::from_secs(1)))?;
        for node in self.world.nodes().collect::<Vec<_>>() {
            let disk = self.world.node(node).expect("all nodes are up").copy_disk();
            let disk =
                if view.is_member(node) { disk.restored(&mut self.rng) } else { Disk::new(&mut self.rng) };
            self.swap_disk(node, disk)?;
        }
        self.world.heal_fault(cut);
        self.await_members(view)?;
        self.read_all()
    }

    fn await_members(&mut self, view: &View) -> Result<(), Violation> {
        self.world.demand("all members catch up", QUIET, |world| {
            view.members.iter().all(|member| is_ready(world, member.node))
        })
    }

    /// Lets the clients work for a while.
    pub(super) fn serve(&mut self, duration: Duration) -> Result<(), Violation> {
        let (end, options) = (self.world.now() + duration, Rc::clone(&self.options));
        while self.world.now() < end {
            self.run_until(self.clients.next().min(end))?;
            self.clients.turn(&mut self.world, &options);
        }
        self.clients.give_up_all();
        Ok(())
    }
}

fn is_ready(world: &World<Host>, node: NodeId) -> bool {
    world.node(node).is_some_and(|host| host.core().is_ready())
}
