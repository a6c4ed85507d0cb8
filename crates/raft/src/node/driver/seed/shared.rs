//! What a node with a seed has heard, and what it tells others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_core::NodeId;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::failure::Failure;
use super::introduction::Introduction;
use crate::engine::Status;
use crate::types::seed::{Disagreement, WaitReason};

/// What the task shares with the node's handles and the transport.
#[derive(Clone)]
pub(crate) struct Seeding {
    pub(crate) has_autopilot: bool,
    pub(super) interval: Duration,
    pub(super) state: Arc<Mutex<SeedState>>,
    /// Brings a leader's next decision forward, when a node first asks to be added at an address.
    pub(super) joiner: Arc<Notify>,
}

#[derive(Default)]
pub(super) struct SeedState {
    pub(super) own: Introduction,
    /// The latest introduction of each member, and of the other nodes that were heard recently.
    pub(super) heard: BTreeMap<NodeId, Heard>,
    /// The same for the nodes with another cluster's log.
    pub(super) foreign: BTreeMap<NodeId, Heard>,
    /// On a leader: the members whose role is final for now.
    pub(super) settled: BTreeSet<NodeId>,
    pub(super) doubt: Option<WaitReason>,
    pub(super) disagreements: Vec<Disagreement>,
    /// The addresses at which a process has answered during the latest search, but does not run this group.
    pub(super) without_group: BTreeSet<String>,
    /// Whether this process has been ready in its final role, and cannot have lost that role while it was out
    /// of touch.
    pub(super) is_settled: bool,
    pub(super) unready_since: Option<Instant>,
    /// Whether it has started or settled as a voter. That counts for as long as it has a vote.
    pub(super) was_voter: bool,
    /// Whether the configuration has an address for this node that is not known to be its own.
    pub(super) has_moved: bool,
    /// Whether the leader has no seed, and so records no address.
    pub(super) has_unseeded_leader: bool,
    pub(super) is_leaving: bool,
    /// What the engine last got in [`SeedRequest::Unsettled`](super::SeedRequest::Unsettled).
    pub(super) reported_unsettled: bool,
}

/// A peer's latest introduction, and when it arrived.
pub(super) struct Heard {
    pub(super) at: Instant,
    pub(super) introduction: Introduction,
}

impl Seeding {
    pub(crate) fn doubt(&self) -> Option<WaitReason> {
        self.lock().doubt.clone()
    }

    /// Why a peer has stopped, if it has said so and has not been heard since.
    pub(crate) fn failure_of(&self, node: NodeId) -> Option<Failure> {
        self.lock().heard.get(&node)?.introduction.failure
    }

    /// The addresses of the processes that have no log and are asking to be added.
    pub(crate) fn empty_peers(&self) -> Vec<String> {
        let is_waiting = |heard: &&Heard| {
            heard.introduction.instance.is_none() && heard.at.elapsed() <= WAITING_INTERVALS * self.interval
        };
        let state = self.lock();
        state.heard.values().filter(is_waiting).map(|heard| heard.introduction.address.clone()).collect()
    }

    pub(crate) fn disagreements(&self) -> Vec<Disagreement> {
        self.lock().disagreements.clone()
    }

    /// What a node that can answer calls still waits for, before the cluster can rely on it.
    pub(crate) fn pending(&self, status: &Status) -> Option<&'static str> {
        self.lock().pending(status, self.has_autopilot)
    }

    /// Stops or resumes asking to be added. Returns the previous setting.
    pub(crate) fn set_leaving(&self, is_leaving: bool) -> bool {
        let mut state = self.lock();
        state.own.wants_to_join &= !is_leaving;
        std::mem::replace(&mut state.is_leaving, is_leaving)
    }

    pub(super) fn answer(&self, from: NodeId, theirs: Introduction) -> Introduction {
        let mut state = self.lock();
        let wants_to_join = theirs.wants_to_join;
        let earlier = state.address_of(from).map(str::to_owned);
        state.hear(from, theirs);
        if wants_to_join && state.address_of(from) != earlier.as_deref() {
            self.joiner.notify_one();
        }
        Introduction { settles_caller: state.settled.contains(&from), ..state.own.clone() }
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, SeedState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SeedState {
    pub(super) fn pending(&self, status: &Status, has_autopilot: bool) -> Option<&'static str> {
        if self.has_moved && !self.has_unseeded_leader {
            return Some(match self.own.address.is_empty() {
                true => {
                    "this node does not know its own address; wait until the seed lists it, or have the transport advertise one"
                }
                false => "the leader has yet to record this node's new address",
            });
        }
        let is_settled = !has_autopilot || self.is_settled || (self.was_voter && status.voter);
        (!is_settled)
            .then_some("the autopilot has yet to give this node a vote, or to find that it needs none")
    }

    /// A node of another cluster is kept apart, because it must not redirect a member's traffic.
    pub(super) fn hear(&mut self, node: NodeId, theirs: Introduction) {
        self.foreign.remove(&node);
        let table = if self.own.is_related(&theirs) { &mut self.heard } else { &mut self.foreign };
        if table.len() < HEARD_MAX || table.contains_key(&node) {
            table.insert(node, Heard { at: Instant::now(), introduction: theirs });
        }
    }

    pub(super) fn address_of(&self, node: NodeId) -> Option<&str> {
        self.heard.get(&node).map(|heard| heard.introduction.address.as_str())
    }

    /// The nodes that were heard within the last two intervals.
    pub(super) fn recent(&self, interval: Duration) -> impl Iterator<Item = (NodeId, &Introduction)> {
        let recent = self.heard.iter().filter(move |(_, heard)| heard.at.elapsed() <= 2 * interval);
        recent.map(|(node, heard)| (*node, &heard.introduction))
    }
}

const HEARD_MAX: usize = 1024;
/// For how many of the seed's intervals an empty node counts as waiting. It pauses for up to five between two
/// searches.
const WAITING_INTERVALS: u32 = 15;
