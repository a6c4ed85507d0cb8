//! All that Raft's rules know of the operational parts: the questions that they ask, and the changes that
//! they announce.

use std::collections::BTreeMap;

use quorate_core::{NodeId, StoreId};

use super::{Consensus, State};
use crate::engine::ReadLevel;
use crate::types::entry::{Entry, Index};
use crate::types::envelope::Header;
use crate::types::error::ReadError;
use crate::types::membership::{Members, Revision};
use crate::types::message::Payload;

/// The operational parts, as consensus sees them.
///
/// Each `may_` question can only hold back a step that Raft allows. Plain Raft answers yes to all of them.
pub(crate) trait Hooks {
    // Questions.

    /// May this node campaign? It is asked once at each election timeout.
    fn may_campaign(&mut self, state: &State) -> bool;

    /// May the winner of an election lead? A no has stopped the node.
    fn may_lead(&self, state: &mut State) -> bool;

    /// May this leader send its snapshot now?
    fn may_send_snapshot(&self, state: &State) -> bool;

    /// May a voter's new disk get its vote?
    fn may_promote(&self, state: &State, node: NodeId) -> bool;

    /// May a read run, now that its index is applied?
    fn may_serve_read(&self, state: &State, level: ReadLevel) -> bool;

    /// Why a read must fail instead of running, if it must.
    fn read_refusal(&self, state: &State, level: ReadLevel) -> Option<ReadError>;

    /// From which index on does this node need a leader's snapshot, although its log has the entries?
    fn rebuild_from(&self) -> Option<Index>;

    /// With which application version do these voters start a cluster?
    fn first_revision(&self, state: &State, voters: &BTreeMap<NodeId, StoreId>) -> Revision;

    /// Which member list answers an operator's call?
    fn members(&self, state: &State) -> Members;

    // Announcements.

    /// The node has entered a new term.
    fn term_changed(&mut self, state: &mut State);

    /// The node knows another leader than before, or none.
    fn leader_changed(&mut self, state: &mut State, previous: Option<NodeId>);

    /// The node has become the leader, and is about to append the blank entry of its term.
    fn elected(&mut self, state: &State);

    /// The node has stopped leading.
    fn stepped_down(&mut self);

    /// The leader is about to check that it still reaches a quorum.
    fn quorum_check_due(&mut self, state: &mut State);

    /// The node has granted its vote, and is about to reply.
    fn vote_granted(&mut self, state: &mut State, candidate: NodeId);

    /// A message from the current leader is about to be handled.
    fn leader_heard(&mut self, state: &mut State, header: &Header);

    /// That message is a heartbeat.
    fn heartbeat_received(&mut self, state: &mut State, leader: NodeId);

    /// The leader has committed this index, which this node's log may lack.
    fn leader_has_committed(&mut self, index: Index);

    /// A follower is about to append these entries.
    fn entries_accepted(&mut self, state: &State, entries: &[Entry]);

    /// A leader's snapshot has replaced the log up to this index.
    fn snapshot_installed(&mut self, state: &mut State, last: Index);

    /// A `Forward` or `Forwarded` message of the current term has arrived. Both concern only the proposals.
    fn forwarding_received(
        &mut self,
        state: &mut State,
        consensus: &mut Consensus,
        from: NodeId,
        payload: Payload,
    );
}
