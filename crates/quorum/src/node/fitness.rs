//! Whether a node should get requests.

use super::Node;
use crate::replication::context::standing::Leftovers;

/// The reasons that last until the operator acts.
pub(crate) const NEEDS_OPERATOR: [&str; 7] =
    [NOT_MEMBER, RETIRED, JOIN_REFUSED, REJECTED, CLAIMED, CLOCK_AHEAD, CLOCK_BEHIND];
const NOT_MEMBER: &str = "the node is not a member; if it was removed, shut it down, call `add_node` for it or start it on empty storage";
const JOIN_REFUSED: &str = "the node is not a member, and cannot add itself: its settings differ from the members', or a \
                            member's release is too old; see its log";
const REJECTED: &str = "the node's cluster, view or placement differs from that of all other members";
const CLAIMED: &str = "the node is a cluster of its own, but a running cluster lists its ID; stop that one, or if this node \
                       has lost its disk, give up its new data and start it with a seed on empty storage";
pub(crate) const JOINING: &str = "the node is not a member yet; adding it needs all members to be up";
pub(crate) const CLOCK_AHEAD: &str = "the node's clock is ahead of most other members' clocks by more than `Config::drift_max`, \
                                      so it refuses last-writer-wins writes; synchronize the clocks";
pub(crate) const CLOCK_BEHIND: &str = "the node's clock is behind most members' clocks by more than `Config::drift_max`, so it \
                                       refuses last-writer-wins writes; synchronize the clocks";

const BOOTSTRAPPING: &str =
    "the node is bootstrapping its cluster, and waits for the other initial members; start them";
pub(crate) const REPLACING: &str = "the node is not a member yet, and waits for state transfer, which begins once each member has \
                                    answered or has been silent for 10 s";
pub(crate) const TRANSFERRING: &str = "the node is copying its data from the other members by state transfer";
const RETIRED: &str =
    "the node has been removed from the members; erase it, or restart it to make it a member again";
const CATCHING_UP: &str =
    "the node is waiting for state transfer; if its cluster is new, bootstrap it with a seed";

impl Node {
    /// Why the node should get no requests, if there is a reason.
    pub(crate) fn unfit(&self) -> Option<&'static str> {
        let peers = self.cx.peers();
        if self.cx.view.member(self.cx.config.node).is_none() {
            Some(self.why_unlisted())
        } else if self.peers.claimant(&self.cx).is_some() {
            Some(CLAIMED)
        } else if !peers.is_empty() && peers.iter().all(|peer| self.peers.rejected(*peer).is_some()) {
            Some(REJECTED)
        } else if !self.cx.standing.is_caught_up {
            Some(self.why_behind())
        } else if self.peers.is_starting() {
            Some("the node is waiting for its peers' handshakes")
        } else if self.membership.agreement.is_regaining_vote(&self.cx) {
            Some("the node has finished its state transfer, and is regaining its vote on membership changes")
        } else if self.peers.clock_ahead().is_some() {
            Some(CLOCK_AHEAD)
        } else if self.peers.clock_behind().is_some() {
            Some(CLOCK_BEHIND)
        } else {
            None
        }
    }

    fn why_behind(&self) -> &'static str {
        if self.cx.standing.is_bootstrapping {
            BOOTSTRAPPING
        } else if self.has_autopilot() {
            TRANSFERRING
        } else {
            CATCHING_UP
        }
    }

    fn has_autopilot(&self) -> bool {
        self.procedures.autopilot.is_some()
    }

    /// Why a node that adds itself is no member yet.
    fn why_joining(&self) -> Option<&'static str> {
        if let Some(autopilot) = self.procedures.autopilot.as_ref().filter(|it| !it.is_retired) {
            return Some(if autopilot.is_refused { JOIN_REFUSED } else { REPLACING });
        }
        let joining = self.procedures.joining.as_ref()?;
        Some(if joining.is_refused { JOIN_REFUSED } else { JOINING })
    }

    fn why_unlisted(&self) -> &'static str {
        if let Some(reason) = self.why_joining() {
            return reason;
        }
        if self.cx.standing.leftovers != Leftovers::Nothing {
            "the node is not a member, and is handing over its records"
        } else if self.peers.is_starting() {
            "the node is not a member, and is waiting for its peers' handshakes"
        } else if self.has_autopilot() {
            RETIRED
        } else {
            NOT_MEMBER
        }
    }
}
