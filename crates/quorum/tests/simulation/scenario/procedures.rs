//! Operators on several nodes, who do not know of each other and act at once on each success.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::NodeId;
use quorate_quorum::View;
use quorate_quorum::procedure::{Completed, MemberChange, Procedure};
use quorate_quorum::view::Member;
use quorate_sim::Violation;

use super::super::disk::Disk;
use super::super::host::Task;
use super::{QUIET, Scenario, apart};
use crate::cluster::Steps;

impl Scenario {
    pub(super) fn call_procedures(&mut self) -> Result<(), Violation> {
        self.change = self.world.now() + self.rng.duration(Duration::ZERO..self.options.change_every * 2);
        if let Some(cut) = self.split.take() {
            self.world.heal_fault(cut);
        } else if self.splits && self.rng.chance(400_000) {
            // One node misses writes, or takes writes that the others miss, just before a change.
            let node = self.any_node();
            self.split = Some(self.world.cut(apart(&BTreeSet::from([node]), self.options.nodes)));
            match self.rng.chance(500_000) {
                true => self.clients.burst_to(self.world.now(), node),
                false => self.clients.hurry(self.world.now()),
            }
        }
        for _ in 0..self.rng.range(1..3) {
            let node = self.any_node();
            let Some(view) = self.world.node(node).map(|host| host.core().view().clone()) else { continue };
            let tasks =
                if self.rng.chance(350_000) { self.views(&view) } else { vec![self.procedure(&view)] };
            tasks.into_iter().for_each(|task| _ = self.world.task(node, Duration::ZERO, task));
        }
        self.switch_off_clean_nodes()
    }

    pub(super) fn any_node(&mut self) -> NodeId {
        NodeId::new(self.rng.range(1..self.options.nodes + 1))
    }

    pub(super) fn some_nodes(&mut self) -> BTreeSet<NodeId> {
        (0..self.rng.range(1..self.options.nodes + 2)).map(|_| self.any_node()).collect()
    }

    fn procedure(&mut self, view: &View) -> Task {
        let (change, member) = (MemberChange::new(), view.members[self.rng.index(view.members.len())].node);
        Task::Procedure(Procedure::Change(match self.rng.range(0..10) {
            0..=2 => change.add_node(self.any_node()),
            3..=4 => change.remove_node(member),
            5..=6 => change.remove_node(member).add_node(self.any_node()),
            7 => {
                let none = view.nodes().into_iter().fold(change, MemberChange::remove_node);
                self.some_nodes().into_iter().fold(none, MemberChange::add_node)
            }
            8 => change.replicas(self.rng.range(1..6) as u8),
            _ => return Task::Procedure(Procedure::Repair),
        }))
    }

    /// The older calls, each built on the view of the node that gets it.
    fn views(&mut self, view: &View) -> Vec<Task> {
        let joint = view.joint(self.some_nodes().into_iter().map(Member::new));
        let views = match (&view.next, self.rng.range(0..5)) {
            (Some(_), 0..=1) => vec![view.abort()],
            (Some(_), 2..=3) => vec![view.complete()],
            (None, 0) => vec![joint],
            _ => vec![joint.clone(), joint.complete()],
        };
        views.into_iter().map(Task::View).collect()
    }

    /// The rule for the older calls: a removed node may go once it is clean and the members have the view.
    fn switch_off_clean_nodes(&mut self) -> Result<(), Violation> {
        let node = self.any_node();
        let Some(host) = self.world.node(node) else { return Ok(()) };
        let view = host.core().view().clone();
        let has_view = |member: &Member| {
            self.world.node(member.node).is_some_and(|host| *host.core().view() == view && host.is_synced())
        };
        let is_clean = !host.core().progress().is_cleaning && !host.has_hints();
        if is_clean && view.next.is_none() && view.members.iter().all(has_view) && self.rng.chance(500_000) {
            self.switch_off(node, view.epoch)?;
        }
        Ok(())
    }

    /// Destroys a node's disk, unless a view from `epoch` on lists the node.
    fn switch_off(&mut self, node: NodeId, epoch: u64) -> Result<(), Violation> {
        let lists = |view: &View| view.epoch >= epoch && view.member(node).is_some();
        if self.options.first.epoch == epoch || self.board.notes().views.iter().any(lists) {
            return Ok(());
        }
        if self.world.node(node).is_some_and(|host| host.is_synced() && !host.records().is_empty()) {
            return Err(Violation::new(
                "a node that may be switched off holds no records",
                format!("n{node}"),
            ));
        }
        self.world.trace().line(|| format!("n{node}        operator  destroys the disk"));
        let disk = Disk::new(&mut self.rng);
        self.swap_disk(node, disk)
    }

    pub(super) fn swap_disk(&mut self, node: NodeId, disk: Disk) -> Result<(), Violation> {
        self.board.notes().swaps.insert(node, disk);
        if self.world.is_up(node) {
            self.world.crash(node)?;
            self.world.start(node)?;
        }
        Ok(())
    }

    pub(super) fn act_on_results(&mut self) -> Result<(), Violation> {
        let finished = std::mem::take(&mut self.board.notes().finished);
        for (procedure, result) in finished {
            self.world.trace().line(|| format!("          operator  {procedure:?}: {result:?}"));
            let (Procedure::Change(change), Ok(Completed { view, unreachable, .. })) = (procedure, result)
            else {
                continue;
            };
            for node in (1..=self.options.nodes).map(NodeId::new) {
                let (is_added, is_removed) = (change.adds(node), change.leaving().any(|other| other == node));
                if view.next.is_some()
                    || (is_added && !view.is_member(node))
                    || (is_removed && view.is_member(node))
                {
                    return Err(Violation::new("a change meets its goal", format!("{change:?}\n{view:?}")));
                }
                if is_removed && !unreachable.contains(&node) {
                    self.switch_off(node, view.epoch)?;
                }
            }
            self.clients.hurry(self.world.now());
        }
        Ok(())
    }

    /// New storage that has waited while all stores were replaced counts as another cluster's. It needs a new
    /// start.
    pub(super) fn replace_strays(&mut self, view: &View) -> Result<(), Violation> {
        let is_stray = |(node, host): &(NodeId, &super::Host)| {
            let is_rejected = host.core().progress().mismatches.iter().any(|(_, field)| *field == "cluster");
            is_rejected && !view.is_member(*node) && host.core().status().filled == 0
        };
        let strays: Vec<NodeId> = self.world.alive().filter(is_stray).map(|(node, _)| node).collect();
        strays.into_iter().try_for_each(|node| {
            let disk = Disk::new(&mut self.rng);
            self.swap_disk(node, disk)
        })
    }

    /// Lets the calls that are still running end, and completes what the older calls have left open.
    pub(super) fn end_changes(&mut self) -> Result<(), Violation> {
        self.split.take().into_iter().for_each(|cut| self.world.heal_fault(cut));
        let limit = self.world.now() + QUIET * 2;
        let mut quiet_since = self.world.now();
        while self.world.now() < limit {
            // A crash may have taken the only copy of a view.
            let latest = self.world.alive().map(|(_, host)| host.core().view()).max_by_key(|view| view.epoch);
            let view = latest.expect("all nodes are up").clone();
            self.board.notes().view = view.clone();
            self.replace_strays(&view)?;
            let cores = || self.world.alive().map(|(_, host)| host.core());
            let is_idle = cores().all(|core| core.progress().procedures.is_empty());
            if !is_idle
                || view.next.is_some()
                || cores().any(|core| view.is_member(core.status().node) && *core.view() != view)
            {
                quiet_since = self.world.now();
            }
            // A vote of a crashed proposer may yet be acted on.
            if self.world.now().since(quiet_since) > self.options.resend_after * 12 {
                return Ok(());
            }
            let has_rival = cores().any(|core| core.view().epoch == view.epoch && *core.view() != view);
            let is_open = view.next.is_some() || has_rival || cores().any(|core| core.view().next.is_some());
            if (is_idle && is_open) || self.rng.chance(50_000) && view.next.is_some() {
                let node = self.any_node();
                // A change that asks for nothing ends the open one.
                let change = MemberChange::new();
                self.world.task(node, Duration::ZERO, Task::Procedure(Procedure::Change(change)));
            }
            self.run_until(self.world.now() + self.options.resend_after)?;
        }
        let state = |(_, host): (NodeId, &super::Host)| {
            format!("{:?}\n  {:?}\n  {:?}", host.core().status(), host.core().view(), host.core().progress())
        };
        Err(Violation::new(
            "a change comes to its end",
            self.world.alive().map(state).collect::<Vec<_>>().join("\n"),
        ))
    }
}
