//! The node: one member's whole protocol, as a sans-IO state machine.
//!
//! [`Node`] owns the components of [`replication`](crate::replication) and
//! [`maintenance`](crate::maintenance), and routes inputs and results between them. Start reading at its
//! `handle`.
//!
//! | Module | Task |
//! |---|---|
//! | [`recovery`] | builds the node from its stored metadata |
//! | [`catalog`], `export` | name the stored keyspaces, and read them for a backup of the whole store |
//! | [`dispatch`] | passes each message and storage result to its component |
//! | [`reconfigure`] | restarts components when the view or the roster changes |
//! | [`control`] | handles the operator's inputs and the messages of membership changes |
//! | `fitness`, `redundancy` | tell whether the node is healthy, and whether it may stop |

pub(crate) mod catalog;
mod control;
mod dispatch;
#[cfg(feature = "driver")]
pub(crate) mod export;
#[cfg(feature = "driver")]
pub(crate) mod fitness;
mod procedures;
mod reconfigure;
pub(crate) mod recovery;
#[cfg(feature = "driver")]
mod redundancy;
#[cfg(test)]
mod tests;

use std::hash::{Hash, Hasher};

use quorate_core::{Core, Fingerprint, NodeId, StoreId, Time};

use crate::maintenance::procedure::Procedures;
use crate::maintenance::state_transfer::{StateTransfer, TransferSource};
use crate::maintenance::storage_scan::{Maintenance, Offers, StorageScan};
use crate::maintenance::sweep::Sweep;
use crate::replication::context::Ctx;
use crate::replication::context::standing::Leftovers;
use crate::replication::coordinator::Coordinator;
use crate::replication::hinted_handoff::HintedHandoff;
use crate::replication::membership::Membership;
use crate::replication::peers::Peers;
use crate::replication::replica::{Job, Replica};
use crate::replication::scan::Scans;
#[cfg(feature = "driver")]
use crate::replication::scan::agreed::Agreed;
#[cfg(feature = "driver")]
use crate::replication::scan::listing::{Keys, Wanted};
#[cfg(feature = "driver")]
use crate::types::error::Error;
use crate::types::io::{Input, Output};
use crate::types::message::Epoch;
#[cfg(feature = "driver")]
use crate::types::message::addresses::Addresses;
#[cfg(feature = "driver")]
use crate::types::operation::{Operation, OperationId};
use crate::types::progress::Progress;
use crate::types::view::View;

/// One leaderless node as a sans-IO state machine. Most applications use `Store`, which runs it on Tokio.
///
/// The node stores the keys that it replicates and coordinates operations on any key. In addition to the
/// [`Core`] contract, a driver must:
///
/// - execute [`Output::Persist`], [`Output::Load`] and [`Output::Scan`] in order, and stop the node if one
///   fails;
/// - send [`Input::Persisted`] only after the write is durable;
/// - send [`Input::Wall`] at startup and about once a second.
#[doc(alias("sans-IO", "coordinator"))]
#[derive(Clone, Debug)]
pub struct Node {
    cx: Ctx,
    peers: Peers,
    membership: Membership,
    coordinator: Coordinator,
    replica: Replica,
    handoff: HintedHandoff,
    transfer: StateTransfer,
    transfer_source: TransferSource,
    storage_scan: StorageScan,
    offers: Offers,
    maintenance: Maintenance,
    sweep: Sweep,
    scans: Scans,
    procedures: Procedures,
    /// The nodes that were forsaken before the first handshakes ended.
    forsaken_early: Vec<NodeId>,
    /// Whether an input was handled since the last batch was sealed.
    dirty: bool,
    /// When the timers last ran.
    woken: Time,
    /// Whether the node has found a cluster behind its seed, and has neither become a member nor been
    /// removed.
    is_joining: bool,
    /// When the peers that have failed the driver's probe may be asked again.
    #[cfg(feature = "driver")]
    probe_at: Time,
    /// Whether the node has reserved its stop.
    pub(crate) may_stop: bool,
}

/// A snapshot of a node's state.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Status {
    /// The node ID.
    pub node: NodeId,
    /// The store ID.
    pub store: StoreId,
    /// The current view epoch and roster hash.
    pub epoch: Epoch,
    /// Whether the node has caught up; `false` while it waits for its initial state transfer.
    #[doc(alias = "caught up")]
    pub is_full: bool,
    /// The latest view epoch for which state transfer finished.
    pub filled: u64,
    /// The number of operations in flight.
    pub operations: usize,
    /// Nodes from which state transfer is unfinished, or whose vote on a view is overdue. If one of them is
    /// lost, see [`Input::Forsake`].
    pub lacks: Vec<NodeId>,
    /// The number of requests waiting for a storage read or sync.
    pub requests: usize,
    /// The number of tombstones awaiting purge, among keys whose first replica is this node. It counts about
    /// a million at most; further ones are purged too.
    pub tombstones: usize,
}

impl Node {
    /// Returns the node's current status.
    pub fn status(&self) -> Status {
        Status {
            node: self.cx.config.node,
            store: self.cx.store,
            epoch: self.cx.epoch,
            is_full: self.cx.standing.is_caught_up,
            filled: self.cx.standing.transferred_epoch,
            operations: self.coordinator.len(),
            lacks: self.lacks(false),
            requests: self.replica.waiting() + self.cx.outbox.deferred_len(),
            tombstones: self.maintenance.tombstones.schedule.len(),
        }
    }

    /// Returns the progress of repair and state transfer.
    pub fn progress(&self) -> Progress {
        Progress {
            repairs_queued: self.maintenance.anti_entropy.push.len(),
            damaged: self.maintenance.repair.schedule.len(),
            is_cleaning: self.cx.standing.leftovers != Leftovers::Nothing,
            unmerged: self.cx.unmerged.iter().copied().filter(|node| self.cx.view.is_member(*node)).collect(),
            mismatches: self.peers.mismatches(),
            clock_ahead: self.peers.clock_ahead(),
            clock_behind: self.peers.clock_behind(),
            addresses: self
                .peers
                .addresses
                .of_view(&self.cx)
                .0
                .into_iter()
                .map(|(node, (_, at))| (node, at))
                .collect(),
            procedures: self.procedures.progress(),
            irreplaceable: self
                .procedures
                .autopilot
                .iter()
                .flat_map(|it| it.irreplaceable(&self.cx))
                .collect(),
            ..self.cx.counts.clone()
        }
    }

    /// Recent replica response times measured by this node.
    pub fn answer_times(&self) -> &crate::types::staleness::AnswerTimes {
        self.coordinator.answer_times()
    }

    /// The current membership view.
    pub fn view(&self) -> &View {
        &self.cx.view
    }

    /// Whether the node has caught up, and its peers have had the chance to show that its storage is out of
    /// date. A node on a new disk also waits briefly for its vote on membership changes.
    pub fn is_ready(&self) -> bool {
        self.cx.standing.is_caught_up
            && !self.peers.is_starting()
            && !self.membership.agreement.is_regaining_vote(&self.cx)
    }

    /// Lowers the internal caps on queued work, so that a simulation can exceed them. A lower cap only slows
    /// the work down.
    #[cfg(feature = "testing")]
    #[doc(hidden)]
    pub fn lower_caps(&mut self, max: usize) {
        self.cx.cap_max = max.max(1);
    }

    /// The nodes that state transfer or the agreement on a view waits for. The sources of a merge count only
    /// if `merges`.
    fn lacks(&self, merges: bool) -> Vec<NodeId> {
        let mut lacks = self.transfer.unfinished_sources(&self.cx, merges);
        lacks.extend(self.membership.agreement.silent(&self.cx));
        lacks.sort_unstable();
        lacks.dedup();
        lacks
    }

    /// Gives each component the chance to do the work that is due.
    fn run_timers(&mut self) {
        if self.peers.wake_start(&mut self.cx) {
            self.release_held();
        }
        self.coordinator.wake(&mut self.cx);
        self.flush();
        self.wake_transfer();
        self.procedures.wake(&mut self.cx, &self.peers, &mut self.membership);
        self.complete_views();
        self.handoff.wake(&mut self.cx, &mut self.peers);
        let step = self.storage_scan.wake(&mut self.cx, &mut self.replica, &mut self.maintenance);
        self.after_scan(step);
        let Maintenance { tombstones, repair, cleanup, .. } = &mut self.maintenance;
        tombstones.wake(&mut self.cx, &mut self.coordinator);
        repair.wake(&mut self.cx, &mut self.coordinator);
        cleanup.wake(&mut self.cx, &mut self.coordinator);
        self.sweep.wake(&mut self.cx, &mut self.maintenance);
        self.maintenance.anti_entropy.wake(&mut self.cx);
        while let Some((to, key)) = self.maintenance.anti_entropy.push.next(self.cx.now) {
            self.submit(key, Job::Push { to });
        }
        self.flush();
        self.peers.wake_marks(&mut self.cx);
        self.peers.recheck_claims(&mut self.cx);
        #[cfg(feature = "driver")]
        self.scans.wake(&mut self.cx);
    }

    /// Looks for records with wrong timestamps when the wall clock has been corrected.
    fn correct_clock(&mut self) {
        if self.cx.clock.set_back(self.cx.now) {
            self.restart_scan();
        }
    }
}

#[cfg(feature = "driver")]
impl Node {
    /// Starts a key listing. Its result appears in [`finished_lists`](Self::finished_lists) under the
    /// returned ID.
    pub(crate) fn list(&mut self, mut wanted: Wanted, deadline: Time) -> u64 {
        // The handshakes may yet show that this node's records are out of date. Single reads wait for those.
        if self.peers.is_starting() {
            wanted.reads_end = Some(bytes::Bytes::new());
        }
        self.scans.start(&mut self.cx, wanted, deadline)
    }

    /// Starts the read of a listed key, on whose record replicas have agreed.
    pub(crate) fn read_listed(&mut self, now: Time, id: OperationId, read: Operation, agreed: Agreed) {
        self.cx.now = self.cx.now.max(now);
        self.dirty = true;
        self.coordinator.read_listed(&mut self.cx, &mut self.peers, id, read, agreed);
        self.settle();
    }

    pub(crate) fn finished_lists(&mut self) -> Vec<(u64, Result<Keys, Error>)> {
        self.scans.take_finished()
    }
}

#[cfg(feature = "driver")]
impl Node {
    pub(crate) fn unstored_hints(&self) -> usize {
        self.handoff.unstored()
    }

    /// The known addresses of nodes. Add this node's own, and a seed's, before the first input.
    pub(crate) fn addresses(&mut self) -> &mut Addresses {
        &mut self.peers.addresses
    }

    /// Takes no further write that depends on this replica alone, and returns whether it has answered the
    /// earlier ones.
    pub(crate) fn drain(&mut self, now: Time) -> bool {
        self.cx.now = self.cx.now.max(now);
        self.replica.drain.poll(&self.cx)
    }

    /// Announces and stores the marks, and records that the stop is clean. The node must get no further
    /// input.
    pub(crate) fn shut_down(&mut self) {
        self.peers.flush_marks(&mut self.cx);
        // Only a start after an unclean stop renews the reservation.
        if !self.peers.needs_reservation() {
            self.cx.outbox.write_state(crate::types::io::STATE_STOPPED, &self.cx.boot.get().to_le_bytes());
        }
        self.cx.outbox.seal();
    }
}

impl Core for Node {
    type Input = Input;
    type Output = Output;

    fn handle(&mut self, now: Time, input: Input) {
        let cx = &mut self.cx;
        cx.now = cx.now.max(now);
        self.dirty = true;
        // Inputs of the same instant share one run of the timers.
        let is_due = matches!(input, Input::Deadline) || cx.now > self.woken;
        match input {
            Input::Message { from, .. } if from == cx.config.node => {
                cx.refuse(from, "a message from this node to itself");
            }
            Input::Message { from, message } => self.receive(from, message),
            Input::Deadline => {}
            Input::Wall(wall) => {
                cx.clock.tell(cx.now, wall);
                cx.ordinals.tell(wall);
                self.peers.check_drift(cx);
                self.correct_clock();
            }
            Input::Operate { id, operation } => self.coordinator.operate(cx, &mut self.peers, id, operation),
            Input::Loaded { key, record } => {
                let (replica, cx, mut observers) = self.split_replica();
                replica.loaded(cx, &mut observers, key, record);
            }
            Input::Scanned { id, scanned } => self.scanned(id, scanned),
            Input::Persisted(id) => {
                cx.outbox.persisted(id);
                cx.backlog.write_ended();
                self.replica.evict_durable(cx);
            }
            Input::HintKept { id, kept } => self.handoff.stored(cx, id, kept),
            Input::Replay { id, owner, key, record } => self.handoff.replay(cx, id, owner, &key, record),
            #[cfg(any(test, feature = "testing"))]
            Input::View(view) => self.submit_view(view),
            Input::Forsake(node) => self.forsake(node),
            Input::Suspicion { node, suspected } => {
                if suspected && cx.view.member(node).is_some() {
                    cx.suspected.insert(node);
                } else {
                    cx.suspected.remove(&node);
                }
            }
        }
        self.settle();
        if is_due {
            self.woken = self.cx.now;
            self.run_timers();
            self.settle();
        }
        self.cx.reserve_versions();
        self.replica.cover_older_records(&mut self.cx);
        self.cx.backlog.note_writes(&self.cx.outbox, self.cx.now);
    }

    fn poll(&mut self) -> Option<Output> {
        if std::mem::take(&mut self.dirty) {
            self.cx.outbox.seal();
        }
        self.cx.outbox.pop()
    }

    fn deadline(&self) -> Option<Time> {
        let deadlines = [
            self.peers.deadline(),
            self.membership.deadline(),
            self.coordinator.deadline(),
            self.handoff.deadline(),
            if self.may_pull() { self.transfer.deadline() } else { None },
            self.storage_scan.deadline(),
            self.maintenance.anti_entropy.deadline(&self.cx),
            self.maintenance.tombstones.schedule.deadline(),
            self.maintenance.repair.schedule.deadline(),
            self.maintenance.cleanup.deadline(&self.cx),
            self.sweep.deadline(&self.cx, &self.maintenance),
            #[cfg(feature = "driver")]
            self.scans.deadline(),
            self.procedures.deadline(),
        ];
        deadlines.into_iter().flatten().min()
    }

    fn fingerprint(&self) -> u64 {
        let cx = &self.cx;
        let mut hasher = Fingerprint::default();
        (cx.store, cx.view.epoch, cx.epoch, cx.standing, &cx.suspected).hash(&mut hasher);
        (cx.ordinals.last(), &self.replica, &self.coordinator).hash(&mut hasher);
        hasher.finish()
    }
}

#[cfg(test)]
impl Node {
    pub(super) fn anti_entropy(&self) -> (&crate::maintenance::anti_entropy::AntiEntropy, &Ctx) {
        (&self.maintenance.anti_entropy, &self.cx)
    }
}
