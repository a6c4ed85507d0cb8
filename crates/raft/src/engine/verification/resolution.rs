//! Makes the leader's state that of all members, because an operator has chosen it.
//!
//! The leader repeats rounds of digests, and each round decides the next step:
//!
//! 1. Each replica that differs writes a backup, and goes on serving. So does one that is too far behind to
//!    be compared.
//! 2. Once all of them have one, they enter quarantine together. The chosen state is then the only one from
//!    which a node can be rebuilt. Quarantine survives a restart, so a crash or an election no longer changes
//!    the result.
//! 3. The resolution ends with a round in which all reachable replicas have the leader's digest.
//!
//! A lost message is sent again after the next round.

mod calls;

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{NodeId, Time};

use super::round::{Digest, Round};
use crate::engine::admin::can_report;
use crate::engine::consensus::State;
use crate::engine::repair::Repairs;
use crate::types::entry::Term;
use crate::types::envelope::{Control, Dispute};
use crate::types::error::AdminError;

/// On a leader: the work for the calls of `keep_replica`.
#[derive(Clone, Debug)]
pub(super) struct Resolution {
    calls: Vec<u64>,
    term: Term,
    /// Tells this resolution's backups from those of an earlier one.
    number: u64,
    began: Time,
    deadline: Time,
    next_round: Time,
    backed_up: BTreeSet<NodeId>,
    has_ordered_rebuild: bool,
    /// When each replica first asked this leader for a snapshot.
    quarantined: BTreeMap<NodeId, Time>,
    result: Option<Result<(), AdminError>>,
}

/// On a follower: the backup that a leader last asked for.
#[derive(Clone, Copy, Debug)]
pub(super) struct RequestedBackup {
    number: u64,
    /// `None` while it is being written.
    has_succeeded: Option<bool>,
}

impl Resolution {
    fn new(state: &mut State) -> Self {
        Self {
            calls: Vec::new(),
            term: state.term(),
            number: state.unique(),
            began: state.now,
            deadline: state.now,
            next_round: state.now,
            backed_up: BTreeSet::new(),
            has_ordered_rebuild: false,
            quarantined: BTreeMap::new(),
            result: None,
        }
    }

    pub(super) fn needs_round(&self, state: &State) -> bool {
        self.result.is_none() && self.next_round <= state.now && knows_peers(state)
    }

    pub(super) fn is_finished(&self) -> bool {
        self.result.is_some()
    }

    /// Takes the step that a round calls for. Returns whether the leader's state may now replace the others.
    pub(super) fn round_ended(&mut self, state: &mut State, round: &Round) -> bool {
        let took = round.took.unwrap_or_default();
        self.next_round = state.now + took.saturating_mul(PAUSE_FACTOR).max(state.config.heartbeat_interval);
        if round.began < self.began || self.is_finished() || !knows_peers(state) {
            return false;
        }
        let Some(own) = round.digest_of(state.node()) else { return false };
        let mut differing = Vec::new();
        let mut unknown = Vec::new();
        let mut result = Ok(());
        for node in reachable_peers(state) {
            match self.compare(round, node, own) {
                Finding::Same => {}
                Finding::Unknown => unknown.push(node),
                Finding::Differs => differing.push(node),
                Finding::DiffersAgain => result = Err(AdminError::DiffersAgain(node)),
            }
        }
        if !self.secure_states(state, &differing, &unknown) {
            return false;
        }
        for &node in &differing {
            debug_assert!(self.backed_up.contains(&node), "a state is backed up before its rebuild");
            self.has_ordered_rebuild = true;
            state.send_control(node, Control::Dispute(Dispute::Rebuild(round.index)));
        }
        // A failure waits for the other rebuilds too, which the new dispute would hold up.
        if differing.is_empty() && unknown.is_empty() {
            self.result = Some(result);
        }
        !matches!(self.result, Some(Err(_)))
    }

    /// Asks for the missing backups. Returns whether each state that could be replaced has one.
    fn secure_states(&self, state: &mut State, differing: &[NodeId], unknown: &[NodeId]) -> bool {
        let mut at_risk = differing.to_vec();
        let mut awaits_digest = false;
        for &node in unknown {
            let Some(peer) = state.leadership().and_then(|leadership| leadership.peer(node)) else {
                continue;
            };
            if self.quarantined.contains_key(&node) || peer.is_being_rebuilt() {
                continue;
            }
            if peer.receives_snapshot() {
                // It can give no digest before the leader's snapshot has replaced its state.
                at_risk.push(node);
            } else if !self.has_ordered_rebuild && !self.backed_up.contains(&node) {
                // The rebuilt replicas would form a majority against it.
                awaits_digest = true;
            }
        }
        at_risk.retain(|node| !self.backed_up.contains(node));
        for &node in &at_risk {
            state.send_control(node, Control::Dispute(Dispute::BackUp(self.number)));
        }
        at_risk.is_empty() && !awaits_digest
    }

    fn compare(&self, round: &Round, node: NodeId, own: Digest) -> Finding {
        let (own_tag, own_hash) = own;
        let Some((tag, hash)) = round.digest_of(node) else { return Finding::Unknown };
        match self.quarantined.get(&node) {
            _ if hash == own_hash => Finding::Same,
            None => Finding::Differs,
            // The digest may be that of the old state.
            Some(since) if round.began <= *since => Finding::Unknown,
            Some(_) if tag == own_tag => Finding::DiffersAgain,
            // Another version of the program may have another digest for the same state.
            Some(_) => Finding::Same,
        }
    }

    fn backup_failed(&mut self, node: NodeId) {
        let error =
            if self.has_ordered_rebuild { AdminError::Interrupted } else { AdminError::BackupFailed(node) };
        self.result.get_or_insert(Err(error));
    }

    /// The answer to the calls, once there is one.
    fn outcome(&self, state: &State, repairs: &Repairs) -> Option<Result<(), AdminError>> {
        let is_leading = state.is_leader() && state.term() == self.term && !repairs.is_quarantined();
        if self.is_finished() {
            self.result.clone()
        } else if !is_leading || self.deadline <= state.now {
            Some(Err(AdminError::Interrupted))
        } else if knows_peers(state) && reachable_peers(state).is_empty() {
            // A sole voter has no replica to compare.
            Some(Ok(()))
        } else {
            None
        }
    }
}

/// What a round shows about one replica.
enum Finding {
    Same,
    Unknown,
    Differs,
    DiffersAgain,
}

/// Whether this node leads a quorum, and has had time to hear from each running peer.
fn knows_peers(state: &State) -> bool {
    state.leadership().is_some_and(|leadership| leadership.reaches_quorum(state)) && can_report(state)
}

fn reachable_peers(state: &State) -> Vec<NodeId> {
    let Some(leadership) = state.leadership() else { return Vec::new() };
    let peers = leadership.peers().iter();
    let reachable = peers.filter(|(node, peer)| peer.is_reachable(state) && state.is_member(**node));
    reachable.map(|(node, _)| *node).collect()
}

/// Limits a resolution's digests to this fraction of the state machine's time.
const PAUSE_FACTOR: u32 = 10;
