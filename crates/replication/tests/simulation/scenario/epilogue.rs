//! Two operator tasks that promise something only in a quiet cluster with at least three replicas.

use std::collections::BTreeSet;
use std::rc::Rc;
use std::time::Duration;

use quorate_core::NodeId;
use quorate_replication::{Member, View};
use quorate_sim::Violation;

use super::super::disk::Disk;
use super::super::host::Task;
use super::super::options::CONSENSUS;
use super::{Cluster, QUIET, apart};

impl Cluster {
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
            self.return_old_volumes(&view)
        } else {
            Ok(())
        }
    }

    /// Weak writes reach the leaving replicas after the transfer, and are too old for a handover when the change ends.
    fn keep_a_change_open(&mut self, view: &View, next: Vec<Member>) -> Result<(), Violation> {
        self.clients.carts.converged = None;
        let (isolated, joint) = (view.members[0].node, view.joint(next));
        let cut = self.world.cut(apart(&BTreeSet::from([isolated]), self.options.nodes));
        self.clients.hurry_to(self.world.now(), isolated);
        self.serve(Duration::from_secs(1))?;
        self.world.task(view.members[1].node, Duration::ZERO, Task::View(joint));
        self.serve(Duration::from_secs(8))?;
        self.world.mend(cut);
        self.world.run_until(self.world.now() + QUIET)?;
        self.rest()
    }

    /// A quorum write survives on one volume of two that return, and clients go on as soon as the nodes let them.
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
        // A key that the cut did not touch may have been deleted and purged. A forsake lets an older copy bring it back.
        let may_purge =
            self.options.keyspace == CONSENSUS && self.options.deletes > 0 && view.members.len() > 3;
        let older_volume = if may_purge { copy(self, older) } else { older_volume };
        for node in [older, newer] {
            let empty = Disk::new(&mut self.rng);
            self.swap_disk(node, empty)?;
        }
        self.world.mend(cut);
        self.serve(Duration::from_secs(2))?;
        self.swap_disk(older, older_volume)?;
        self.swap_disk(newer, newer_volume)?;
        let (caller, lost) = if self.rng.chance(500_000) { (older, newer) } else { (newer, older) };
        let delay = Duration::from_millis(self.rng.range(0..2) * 1_000);
        // With more replicas, the two nodes do not wait for each other, so there is no loss to accept.
        if view.members.len().min(view.replicas.into()) == 3 {
            self.world.task(caller, delay, Task::Forsake(lost));
        }
        let waits_for_all = self.rng.chance(500_000);
        self.world.demand("a forsake ends the wait", QUIET, |world| {
            let is_ready = |node| world.node(node).is_some_and(|host| host.core().is_ready());
            is_ready(older) && (!waits_for_all || is_ready(newer))
        })?;
        self.read_all()
    }

    /// Lets the clients work for a while.
    fn serve(&mut self, duration: Duration) -> Result<(), Violation> {
        let (end, options) = (self.world.now() + duration, Rc::clone(&self.options));
        while self.world.now() < end {
            self.run_until(self.clients.next().min(end))?;
            self.clients.turn(&mut self.world, &options);
        }
        self.clients.give_up_all();
        Ok(())
    }
}
