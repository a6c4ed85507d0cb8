//! State transfer: a new or wiped node pulls its keys from the other members.
//!
//! It pulls from enough members to intersect every quorum, so it gets each write that a quorum acknowledged
//! in the old epoch. A source registers the new store ID or adopts the new view before answering, and then
//! acknowledges nothing in the old epoch.
//!
//! It also pulls from all other members that answer, because a write at level ONE may be on just one. A
//! forsaken member answers with what it has, so only a silent one costs data.
//!
//! The first source that has a key sends its record, and the others send digests. This file starts and ends a
//! transfer, [`receiver`] pulls its pages, and [`source`] serves them.

mod checkpoint;
mod lost;
mod merge;
mod receiver;
mod set_aside;
mod source;
mod targets;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, Time};
use quorate_storage::Key;

pub(crate) use self::checkpoint::Checkpoint;
pub(crate) use self::lost::Lost;
use self::merge::{Merges, refresh_time};
pub(crate) use self::receiver::Mode;
use self::receiver::{Cursor, Transfer, register};
pub(crate) use self::source::{TransferSource, takes_incomplete};
use crate::replication::context::standing::Standing;
use crate::replication::context::{Ctx, Deferred};
use crate::replication::peers::Peers;
use crate::replication::replica::Job;
use crate::types::io::{Event, STATE_FILLING, STATE_STANDING};
use crate::types::message::Epoch;
use crate::types::message::control::Control;
use crate::types::message::exchange::Page;
use crate::types::view::Zone;

/// The receiving side of state transfer.
#[derive(Clone, Debug)]
pub(crate) struct StateTransfer {
    active: Option<Transfer>,
    /// The progress that was stored before this process started.
    recovered: Option<Checkpoint>,
    merges: Merges,
    last_id: u64,
    pub(crate) lost: Lost,
}

impl StateTransfer {
    pub(crate) fn new(cx: &Ctx, recovered: Option<Checkpoint>) -> Self {
        // Answers to an earlier process incarnation must not match.
        Self {
            active: None,
            recovered,
            merges: Merges::default(),
            last_id: cx.boot.get(),
            lost: Default::default(),
        }
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        let Some(transfer) = &self.active else { return self.merges.refresh_at };
        (!transfer.is_done && transfer.storing == 0).then_some(transfer.pull_at)
    }

    pub(crate) fn is_active(&self) -> bool {
        self.active.is_some()
    }

    /// The sources that the active transfer waits for. A merge counts only if `merges`, and not if it follows
    /// a restore.
    pub(crate) fn unfinished_sources(&self, cx: &Ctx, merges: bool) -> Vec<NodeId> {
        let counts =
            |transfer: &&Transfer| transfer.mode != Mode::Merge || (merges && !transfer.is_after_restore);
        let Some(transfer) = self.active.as_ref().filter(counts) else { return Vec::new() };
        let forsaken = cx.forsaken_for(cx.config.node);
        transfer.unfinished().map(|(node, _)| *node).filter(|node| !forsaken.contains(node)).collect()
    }

    /// Whether a transfer could bring back this node's records if it erased them.
    pub(crate) fn can_restore(cx: &Ctx) -> bool {
        cx.forsaken_for(cx.config.node).is_empty() && cx.view.replicas > 1 && cx.view.members.len() > 1
    }

    pub(crate) fn rewrite_checkpoint(&self, cx: &mut Ctx) {
        if let Some(checkpoint) = &self.recovered {
            cx.outbox.write_state(STATE_FILLING, &checkpoint.encode());
        }
    }

    /// Drops the active transfer, and starts another if the node lacks keys that are assigned to it.
    pub(crate) fn restart(&mut self, cx: &mut Ctx, mode: Mode) {
        self.active = None;
        self.merges.refresh_at = refresh_time(cx);
        let this = cx.config.node;
        let is_lost = cx.is_member() && !cx.standing.is_caught_up;
        let joins = cx.view.next.iter().flatten().any(|member| member.node == this);
        if !is_lost && (!joins || cx.standing.transferred_epoch >= cx.view.epoch) {
            return;
        }
        let replicas = usize::from(cx.view.replicas).min(cx.view.members.len());
        // A node that replicates all keys may lack a quorum write, which matters only if the quorums get
        // smaller.
        let next_replicas = cx.view.next.as_ref().map_or(0, Vec::len).min(cx.next_replicas().into());
        let has_all =
            !is_lost && cx.is_member() && cx.view.members.len() == replicas && next_replicas >= replicas;
        let cursor = |node| self.recovered.as_ref().and_then(|checkpoint| checkpoint.cursor(cx, node));
        // If the replica sets shrink, no new replica may be there to find this node's corrupt records. It
        // reads them itself.
        let checks_itself = !is_lost && next_replicas < replicas;
        let is_source = |node: &NodeId| (*node != this || checks_itself) && !has_all;
        let others = cx.view.members.iter().map(|member| member.node).filter(is_source);
        let sources = others.map(|node| (node, cursor(node).unwrap_or_default())).collect();
        let is_bootstrap = cx.standing.is_bootstrapping && is_lost;
        // An acknowledged write is on a majority of its replicas, so skipping fewer sources than that cannot
        // miss it. If this node has lost its store, the write may be left on one node fewer.
        let spare = (replicas / 2).saturating_sub(is_lost.into());
        let local =
            local_replicas(cx).map(|(zone, count)| (zone, (count / 2).saturating_sub(is_lost.into())));
        self.active = Some(Transfer {
            is_bootstrap,
            is_change: !is_lost,
            spare,
            local,
            ..self.new_transfer(cx, mode, sources)
        });
        if !is_bootstrap {
            register(cx);
        }
    }

    fn new_transfer(&mut self, cx: &Ctx, mode: Mode, sources: BTreeMap<NodeId, Cursor>) -> Transfer {
        self.last_id = self.last_id.wrapping_add(1);
        Transfer {
            id: self.last_id,
            mode,
            is_bootstrap: false,
            is_change: false,
            is_after_restore: false,
            sources,
            spare: 0,
            local: None,
            source: cx.config.node,
            is_pulling: false,
            jobs: Vec::new(),
            storing: 0,
            pull_at: cx.now,
            checkpoint_at: cx.now + CHECKPOINT_INTERVAL,
            set_aside: Default::default(),
            is_done: false,
        }
    }

    /// Asks all sources again, because one that was silent may answer now that it is forsaken.
    pub(crate) fn loss_accepted(&mut self) {
        let Some(transfer) = &mut self.active else { return };
        for cursor in transfer.sources.values_mut() {
            cursor.silences = 0;
        }
    }

    /// Another initial member knows this node by its present store.
    pub(crate) fn bootstrap_confirmed(&mut self, cx: &Ctx, by: NodeId) {
        let Some(transfer) = self.active.as_mut().filter(|transfer| transfer.is_bootstrap) else { return };
        // Only the first confirmation wakes the transfer, or two nodes would ask each other without a pause.
        if let Some(cursor) = transfer.sources.get_mut(&by).filter(|cursor| !cursor.is_done()) {
            cursor.is_at_end = true;
            transfer.pull_at = cx.now;
        }
    }

    /// Sends the next pull if it is due. Returns `true` when a [`Mode::Probe`] has heard from enough sources.
    pub(crate) fn wake(&mut self, cx: &mut Ctx, peers: &mut Peers) -> bool {
        self.start_merge(cx);
        self.start_merge_after_restore(cx);
        let is_due = self.deadline().is_some_and(|deadline| deadline <= cx.now);
        if !is_due {
            return false;
        }
        let Some(transfer) = &mut self.active else { return false };
        // The last source did not answer. It may be down, or not know this store yet.
        let silent = std::mem::take(&mut transfer.is_pulling).then_some(transfer.source);
        if let Some(cursor) = silent.and_then(|silent| transfer.sources.get_mut(&silent)) {
            cursor.silences += 1;
        }
        if silent.is_some() || transfer.is_bootstrap {
            for peer in cx.peers() {
                send_losses(cx, peer);
            }
        }
        if transfer.mode == Mode::Merge {
            self.continue_merge(cx, peers, silent);
        } else if transfer.has_enough(cx, peers) {
            if transfer.mode == Mode::Probe {
                return true;
            }
            if !transfer.resolve_set_aside(cx, peers, &mut self.lost) {
                return false;
            }
            let forsaken = cx.forsaken_for(cx.config.node);
            for (node, _) in transfer.unfinished().filter(|(node, _)| forsaken.contains(node)) {
                if cx.is_member() && !cx.standing.is_caught_up {
                    peers.forsake(cx, *node);
                }
            }
            assert_eq!(
                transfer.storing, 0,
                "a node catches up only once all that it has received is durable"
            );
            transfer.is_done = true;
            // The node serves only once the new standing is durable.
            let sequence = cx.outbox.write_state(STATE_STANDING, &caught_up(cx).encode());
            cx.outbox.defer(sequence, Deferred::CaughtUp { epoch: cx.epoch });
        } else if transfer.is_bootstrap {
            transfer.pull_at = cx.now + cx.config.resend_after;
            register(cx);
        } else {
            transfer.pull(cx, peers, silent);
        }
        false
    }

    /// A page is accepted even if it is overdue, because a slow link would deliver no page in time.
    pub(crate) fn page_received(&mut self, cx: &mut Ctx, from: NodeId, epoch: Epoch, page: Page) {
        if let Some(transfer) = self.active.as_mut().filter(|transfer| epoch == cx.epoch && !transfer.is_done)
        {
            transfer.accept_page(cx, from, page);
        }
    }

    /// Takes the work for the replica.
    pub(crate) fn take_jobs(&mut self) -> Vec<(Key, Job)> {
        self.active.as_mut().map(|transfer| std::mem::take(&mut transfer.jobs)).unwrap_or_default()
    }

    /// A received record is durable, or was refused.
    pub(crate) fn record_stored(&mut self, cx: &mut Ctx, id: u64, refused: Option<(Key, Bytes)>) {
        self.job_finished(cx, id, |transfer, cx| {
            if let Some((key, record)) = refused {
                transfer.refused(cx, key, record);
            }
        });
    }

    /// A source's digest was compared with the durable record.
    pub(crate) fn compared(&mut self, cx: &mut Ctx, id: u64, source: NodeId, lacking: Option<Key>) {
        self.job_finished(cx, id, |transfer, _| {
            if let Some(key) = &lacking {
                transfer.lacks(source, key);
            }
        });
    }

    /// Counts a finished job of the replica, and stores a checkpoint if one is due. Ignores a job of an
    /// earlier transfer.
    fn job_finished(&mut self, cx: &mut Ctx, id: u64, note_result: impl FnOnce(&mut Transfer, &mut Ctx)) {
        let Some(transfer) = self.active.as_mut().filter(|transfer| transfer.id == id) else { return };
        note_result(transfer, cx);
        assert!(transfer.storing > 0, "each job of a transfer finishes once");
        transfer.storing -= 1;
        let is_due = transfer.storing == 0 && transfer.mode == Mode::Pull && cx.now >= transfer.checkpoint_at;
        if is_due
            && transfer.set_aside.is_empty()
            && transfer.sources.values().all(|it| it.lacking.is_empty())
        {
            transfer.checkpoint_at = cx.now + CHECKPOINT_INTERVAL;
            cx.outbox.write_state(STATE_FILLING, &Checkpoint::new(cx, &transfer.sources).encode());
        }
    }

    /// The new standing is durable. If the cluster has changed since, reverts it. Returns whether nothing is
    /// left to pull.
    pub(crate) fn finish(&mut self, cx: &mut Ctx, epoch: Epoch) -> bool {
        if self.active.take_if(|transfer| epoch == cx.epoch && transfer.is_done).is_none() {
            cx.write_standing();
            return false;
        }
        cx.standing = caught_up(cx);
        cx.event(Event::Filled { epoch: cx.standing.transferred_epoch });
        self.start_merge_after_restore(cx);
        cx.standing.transferred_epoch == cx.view.epoch
    }
}

/// This node's zone and the fewest replicas of a `LOCAL_QUORUM` there, if it can have more than one.
fn local_replicas(cx: &Ctx) -> Option<(Zone, usize)> {
    let zone = cx.view.member(cx.config.node)?.zone;
    let members = &cx.view.members;
    let zones = members.iter().map(|member| member.zone).collect::<BTreeSet<_>>().len();
    let neighbours = members.iter().filter(|member| member.zone == zone).count();
    let replicas = usize::from(cx.view.replicas);
    (replicas > zones && neighbours > 1).then(|| (zone, (replicas / zones).clamp(2, neighbours)))
}

/// Tells a peer of the accepted losses, if there are any.
pub(crate) fn send_losses(cx: &mut Ctx, to: NodeId) {
    if let Some(losses) = cx.current_losses() {
        cx.send_control(to, Control::Losses(losses));
    }
}

/// The node's standing after a finished transfer.
fn caught_up(cx: &Ctx) -> Standing {
    let is_caught_up = cx.standing.is_caught_up || cx.is_member();
    // A bootstrap pulls nothing, so a restored member still lacks the keys that a joint view moves to it.
    let lacks_next =
        cx.standing.is_bootstrapping && cx.is_member() && cx.view.next.is_some() && cx.view.epoch > 1;
    Standing {
        is_caught_up,
        is_bootstrapping: false,
        transferred_epoch: cx.view.epoch - u64::from(lacks_next),
        ..cx.standing
    }
}

const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);
