//! Replays a path on real nodes, without the transition cache.

use std::hash::Hash;

use quorate_core::Time;

use super::GlobalState;
use super::catalogue::{CASCADE_MAX, Catalogue, Cause, drain, endless, message_text};
use crate::node::{Action, Event, Node};
use crate::violation::Violation;

/// The state of a replay.
pub(super) struct Walk<N, H> {
    nodes: Vec<(N, Time, u64)>,
    history: H,
    /// What was sent in the last step, as text.
    pub(super) sent: Vec<String>,
}

impl<N, H> Catalogue<'_, N, H>
where
    N: Node<Task: Clone> + Clone,
    H: Clone + Eq + Hash,
{
    /// Starts all nodes.
    pub(super) fn walk(&self) -> Result<Walk<N, H>, Violation> {
        let mut walk = Walk { nodes: Vec::new(), history: self.explorer.history.clone(), sent: Vec::new() };
        let mut wanted = Vec::new();
        for slot in 0..self.explorer.ids.len() {
            let (node, actions) = self.start(slot, 0, Time::ZERO, None)?;
            walk.nodes.push((node, Time::ZERO, 0));
            wanted.push(actions);
        }
        for (slot, actions) in wanted.into_iter().enumerate() {
            self.execute(&mut walk, slot, actions, None, CASCADE_MAX)?;
        }
        self.judge(&walk)?;
        Ok(walk)
    }

    /// Replays one step and its urgent tasks: all of them, or those before a crash.
    pub(super) fn walk_on(
        &self,
        walk: &mut Walk<N, H>,
        slot: usize,
        cause: Cause,
        crash_after: Option<usize>,
    ) -> Result<(), Violation> {
        let (node, now, life) = &mut walk.nodes[slot];
        let actions = self.apply(slot, node, now, life, cause)?;
        self.execute(walk, slot, actions, crash_after, CASCADE_MAX)?;
        self.judge(walk)
    }

    /// Executes a node's actions and runs its urgent tasks depth first: all of them, or those before a crash.
    fn execute(
        &self,
        walk: &mut Walk<N, H>,
        slot: usize,
        actions: Vec<Action<N>>,
        crash_after: Option<usize>,
        cascade: u32,
    ) -> Result<(), Violation> {
        let mut crashed = false;
        let mut urgent = Vec::new();
        if let Some(remember) = &self.explorer.remember {
            remember(&mut walk.history, self.explorer.ids[slot], &walk.nodes[slot].0)?;
        }
        for action in actions {
            match action {
                Action::Send { to, message } => {
                    if let Some(to) = self.explorer.ids.iter().position(|id| *id == to) {
                        walk.sent.push(message_text(slot, to, &message));
                    }
                }
                Action::After { task, .. } if (self.explorer.is_urgent)(&task) => urgent.push(task),
                Action::After { .. } => {}
                Action::Crash { .. } => {
                    crashed = true;
                    break;
                }
                Action::Fail(violation) => return Err(violation),
            }
        }
        let sink = || cascade.checked_sub(1).ok_or_else(|| endless(self.explorer.ids[slot]));
        if crashed || crash_after == Some(0) {
            let cascade = sink()?;
            let (node, now, life) = &mut walk.nodes[slot];
            let actions = self.apply(slot, node, now, life, Cause::Crash)?;
            return self.execute(walk, slot, actions, None, cascade);
        }
        let life = walk.nodes[slot].2;
        for (nth, task) in urgent.into_iter().enumerate() {
            let cascade = sink()?;
            let (node, now, _) = &mut walk.nodes[slot];
            node.handle(*now, Event::Task(task));
            let actions = drain(node)?;
            let crashes_here = (crash_after == Some(nth + 1)).then_some(0);
            self.execute(walk, slot, actions, crashes_here, cascade)?;
            // The remaining tasks belonged to the incarnation that crashed.
            if walk.nodes[slot].2 != life {
                break;
            }
        }
        Ok(())
    }

    /// Checks the invariants after a step.
    fn judge(&self, walk: &Walk<N, H>) -> Result<(), Violation> {
        let nodes = self.explorer.ids.iter().copied().zip(walk.nodes.iter().map(|(node, ..)| node)).collect();
        let global = GlobalState { nodes, history: &walk.history };
        for (name, holds) in &self.explorer.properties {
            holds(&global).map_err(|detail| Violation::new(*name, detail))?;
        }
        Ok(())
    }
}
