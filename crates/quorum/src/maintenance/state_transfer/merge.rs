//! State transfer to a node that has caught up already: for a repair, from a forsaken member that has
//! returned, after a restore, or during a long membership change.
//!
//! A weak write can reach the leaving replicas after the first transfer. They hand over only recent records,
//! so the new replicas must fetch it before it is old.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use quorate_core::{NodeId, Time};
use quorate_storage::Key;

use super::StateTransfer;
use super::receiver::{Cursor, Mode, Transfer};
use crate::replication::context::Ctx;
use crate::replication::membership::caught_up;
use crate::replication::peers::Peers;
use crate::types::message::control::Report;

#[derive(Clone, Debug, Default)]
pub(super) struct Merges {
    /// What the next merge is for: the tokens of repairs, and forsaken members.
    wanted: BTreeSet<u64>,
    returned: BTreeSet<NodeId>,
    /// The repairs that the active merge is for.
    running: BTreeSet<u64>,
    done: VecDeque<u64>,
    /// Some keys whose records from the far future the last merge has left out.
    skipped: Vec<Key>,
    /// When to merge again, if the change is still in progress then.
    pub(super) refresh_at: Option<Time>,
}

impl StateTransfer {
    /// Asks for a merge from all members. Returns whether that is new for this token.
    pub(crate) fn request_repair(&mut self, token: u64) -> bool {
        let is_merging = self.active.as_ref().is_some_and(|transfer| transfer.mode == Mode::Merge);
        let Merges { wanted, running, done, .. } = &mut self.merges;
        let is_known = done.contains(&token) || (is_merging && running.contains(&token));
        !is_known && wanted.len() < REPAIRS_MAX && wanted.insert(token)
    }

    /// Once a merge from all members has finished that began after the first request with this token: the
    /// keys that it has left out.
    pub(crate) fn repaired(&self, token: u64) -> Option<&[Key]> {
        self.merges.done.contains(&token).then_some(&self.merges.skipped)
    }

    /// Asks for a merge from a forsaken member.
    pub(crate) fn returned(&mut self, node: NodeId) {
        if self.active.as_ref().is_none_or(|transfer| transfer.is_after_restore) {
            self.merges.returned.insert(node);
        }
    }

    pub(super) fn start_merge(&mut self, cx: &Ctx) {
        let Merges { wanted, returned, running, refresh_at, .. } = &mut self.merges;
        let is_due = !wanted.is_empty() || !returned.is_empty() || refresh_at.is_some_and(|at| at <= cx.now);
        if !is_due || self.active.is_some() || !(cx.standing.is_caught_up || caught_up(cx) >= cx.view.epoch) {
            return;
        }
        if returned.is_empty() {
            *refresh_at = refresh_time(cx);
        }
        // A repair would wait for the returned member to catch up, which waits for this merge.
        let returned = std::mem::take(returned);
        *running = if returned.is_empty() { std::mem::take(wanted) } else { BTreeSet::new() };
        let is_source =
            |node: &NodeId| *node != cx.config.node && (returned.is_empty() || returned.contains(node));
        let sources = cx.view.members.iter().map(|member| member.node).filter(is_source);
        let is_change = returned.is_empty() && running.is_empty();
        let sources = sources.map(|node| (node, Cursor::default())).collect();
        self.active = Some(Transfer { is_change, ..self.new_transfer(cx, Mode::Merge, sources) });
    }

    /// Starts to merge the sets, maps and counters of the members in [`Ctx::unmerged`], unless another
    /// transfer is active.
    pub(super) fn start_merge_after_restore(&mut self, cx: &Ctx) {
        if cx.unmerged.is_empty() || self.active.is_some() || !cx.standing.is_caught_up {
            return;
        }
        let mut start = Cursor::default();
        start.skip_to_data_type(cx);
        let live = cx.unmerged.iter().filter(|node| cx.view.is_member(**node) && !cx.is_suspected(**node));
        let sources: BTreeMap<NodeId, Cursor> = live.map(|node| (*node, start.clone())).collect();
        if !sources.is_empty() {
            self.merges.running.clear();
            self.active =
                Some(Transfer { is_after_restore: true, ..self.new_transfer(cx, Mode::Merge, sources) });
        }
    }

    /// Pulls the next page, or ends the merge. One that has only silent sources left is dropped, and asked
    /// for again.
    pub(super) fn continue_merge(&mut self, cx: &mut Ctx, peers: &mut Peers, silent: Option<NodeId>) {
        let Some(transfer) = &mut self.active else { return };
        if transfer.is_after_restore {
            // A transfer continues only when all that it has received is durable.
            for (node, _) in transfer.sources.iter().filter(|(_, cursor)| cursor.is_done()) {
                cx.mark_merged(*node);
            }
        }
        if transfer.unfinished().any(|(_, cursor)| cursor.silences < SILENCES_MAX) {
            return transfer.pull(cx, peers, silent);
        }
        // It has skipped the other keyspaces, so it completes neither a repair nor the return of a forsaken
        // member.
        if transfer.is_after_restore {
            self.active = None;
            return;
        }
        // A merge that is dropped decides nothing.
        if transfer.unfinished().next().is_none() && !transfer.resolve_set_aside(cx, peers, &mut self.lost) {
            return;
        }
        peers.forget_forsaken(cx, |_, node| transfer.sources.get(&node).is_some_and(Cursor::is_done));
        let Merges { running, done, skipped, .. } = &mut self.merges;
        if transfer.unfinished().next().is_none() {
            *skipped =
                transfer.set_aside.distrusted().take(Report::KEYS_MAX).map(|(key, _)| key.clone()).collect();
            done.extend(running.iter());
            done.drain(..done.len().saturating_sub(REPAIRS_MAX));
        }
        self.active = None;
    }
}

pub(super) fn refresh_time(cx: &Ctx) -> Option<Time> {
    let joins = cx.view.next.iter().flatten().any(|member| member.node == cx.config.node);
    joins.then(|| cx.now + cx.config.tombstones_after / 4)
}

const REPAIRS_MAX: usize = 256;
/// How many consecutive pulls a source may leave unanswered.
const SILENCES_MAX: u32 = 10;
