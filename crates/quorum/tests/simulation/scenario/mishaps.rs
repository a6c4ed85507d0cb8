//! Membership changes in a quiet cluster that has wrong clocks or a corrupt record. They must end, and lose
//! nothing.

use std::time::Duration;

use quorate_core::NodeId;
use quorate_quorum::View;
use quorate_quorum::procedure::{Completed, MemberChange, Procedure};
use quorate_sim::Violation;

use super::super::disk::Disk;
use super::super::host::Task;
use super::super::operator::flip;
use super::super::options::CLOCK_OFFSETS;
use super::{QUIET, Scenario, owners};

impl Scenario {
    /// Moves the store to other members while the clocks are days apart.
    pub(super) fn move_under_wrong_clocks(&mut self) -> Result<(), Violation> {
        let view = self.board.notes().view.clone();
        let offsets =
            self.world.nodes().map(|node| (node, CLOCK_OFFSETS[self.rng.index(CLOCK_OFFSETS.len())]));
        let offsets = offsets.collect();
        self.world.trace().line(|| format!("          operator  sets the clocks ahead by {offsets:?}"));
        let earlier = std::mem::replace(&mut self.board.notes().clock_offsets, offsets);
        self.run_until(self.world.now() + Duration::from_millis(200))?;
        let none = view.nodes().into_iter().fold(MemberChange::new(), MemberChange::remove_node);
        let change = self.some_nodes().into_iter().fold(none, MemberChange::add_node);
        self.complete(view.members[0].node, Procedure::Change(change))?;
        self.board.notes().clock_offsets = earlier;
        self.rest()
    }

    /// Corrupts one copy of a key. Then removes a dead replica of that key, or all other members, or repairs
    /// the key.
    pub(super) fn change_beside_damage(&mut self) -> Result<(), Violation> {
        let (node, view) = (self.any_node(), self.board.notes().view.clone());
        let Some(mut disk) = self.world.node(node).map(|host| host.copy_disk()) else { return Ok(()) };
        let at = self.rng.index(disk.durable.records.len().max(1));
        let Some((key, record)) = disk.durable.records.iter_mut().nth(at) else { return Ok(()) };
        let (key, mut others) = (key.clone(), owners(&view, key));
        if !others.remove(&node) || others.is_empty() {
            return Ok(());
        }
        flip(record, &mut self.rng);
        self.world.trace().line(|| format!("n{node}        operator  corrupts {key:?}"));
        self.swap_disk(node, disk)?;
        let dead = others.iter().nth(self.rng.index(others.len())).copied().filter(|_| others.len() > 1);
        match (dead, self.rng.range(0..4)) {
            (Some(dead), 0..=1) => {
                self.world.crash(dead)?;
                let change = self.removal_of(dead, &view);
                let Completed { lost_keys, .. } = self.complete(node, Procedure::Change(change))?;
                if lost_keys.iter().any(|lost| *lost != key) {
                    return Err(Violation::new("one bad record affects one key", format!("{lost_keys:?}")));
                }
                let empty = Disk::new(&mut self.rng);
                self.swap_disk(dead, empty)?;
                self.world.start(dead)?;
            }
            (_, 2) => _ = self.complete(node, Procedure::Repair)?,
            _ => {
                let none = view.nodes().into_iter().fold(MemberChange::new(), MemberChange::remove_node);
                self.complete(node, Procedure::Change(none.add_node(node)))?;
            }
        }
        self.rest()
    }

    fn removal_of(&mut self, dead: NodeId, view: &View) -> MemberChange {
        let spare =
            self.world.nodes().find(|node| !view.is_member(*node)).filter(|_| self.rng.chance(500_000));
        let change = spare.into_iter().fold(MemberChange::new(), MemberChange::add_node);
        if self.rng.chance(500_000) { change.remove_lost_node(dead) } else { change.remove_node(dead) }
    }

    fn complete(&mut self, caller: NodeId, procedure: Procedure) -> Result<Completed, Violation> {
        let board = self.board.clone();
        self.world.task(caller, Duration::ZERO, Task::Procedure(procedure.clone()));
        self.world.demand("a procedure ends", QUIET * 4, |_| !board.notes().finished.is_empty())?;
        let (_, result) = board.notes().finished.remove(0);
        result.map_err(|error| Violation::new("a procedure succeeds", format!("{procedure:?}: {error:?}")))
    }
}
