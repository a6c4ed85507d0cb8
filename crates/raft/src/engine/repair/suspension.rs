//! A node without a usable log asks its peers for a confirmation. It gives up on evidence that none can come,
//! or if it could not recognize such evidence.

use std::collections::BTreeMap;

use quorate_core::{NodeId, Time};

use super::quarantine::report_lifetime;

use crate::engine::consensus::{State, is_from_leader};
use crate::types::envelope::{Contents, Control, Envelope, LogState, Repair};

#[derive(Clone, Debug)]
pub(super) struct Suspension {
    /// The nodes that are known to be of this cluster, and whether each last had no log either.
    peers: BTreeMap<NodeId, bool>,
    /// The voters in the lost log's last configuration or, if that is unknown, the initial members or none.
    voters: Vec<NodeId>,
    /// When to give up, unless a leader is heard first.
    until: Option<Time>,
    /// Until then a leader is no reason to hope, because the evidence is recent.
    evidence_until: Time,
}

impl Suspension {
    pub(super) fn new(state: &State, voters: Vec<NodeId>) -> Self {
        // A cluster that began with one node has probably grown.
        let initial = state.config.initial_members();
        let voters = if voters.is_empty() && initial.len() > 1 { initial } else { voters };
        let peers = state.peers().into_iter().chain(voters.iter().copied());
        let peers = peers.filter(|peer| *peer != state.node()).map(|peer| (peer, false)).collect();
        Self { peers, voters, until: None, evidence_until: Time::ZERO }
    }

    /// Notes a message's sender, and returns whether the engine handles the message.
    pub(super) fn admit(&mut self, state: &State, from: NodeId, envelope: &Envelope) -> bool {
        let (header, is_handled) = match &envelope.0 {
            Contents::Raft(header, _) => (*header, false),
            Contents::Control(header, message) => {
                (*header, matches!(message.control, Control::Hello(_) | Control::Repair(_)))
            }
        };
        let is_wiped =
            header.instance.is_none() && header.log == LogState::Empty && self.voters.contains(&from);
        if (header.instance == state.identity().instance || is_wiped)
            && from != state.node()
            && self.peers.len() < PEERS_MAX
        {
            self.peers.insert(from, header.log == LogState::Empty);
            let has_leader = envelope.message().is_some_and(|message| is_from_leader(&message.payload));
            if has_leader && self.evidence_until <= state.now {
                self.until = None;
            }
        }
        is_handled
    }

    pub(super) fn majority_lost(&mut self, state: &State) {
        self.until.get_or_insert(state.now + state.config.change_timeout);
        self.evidence_until = state.now + report_lifetime(state).saturating_mul(2);
    }

    /// This many processes, itself included, have no log.
    #[cfg(feature = "driver")]
    pub(super) fn cluster_is_missing(&mut self, state: &State, processes: usize) {
        if processes >= self.voters.len() {
            self.majority_lost(state);
        }
    }

    /// Asks all peers again. Fails with the reason once it is time to give up.
    pub(super) fn ask(&mut self, state: &mut State) -> Result<(), &'static str> {
        if self.voters.is_empty() {
            self.until.get_or_insert(state.now + state.config.change_timeout);
        }
        let has_no_log = |node: &&NodeId| **node == state.node() || self.peers.get(node) == Some(&true);
        if 2 * self.voters.iter().filter(has_no_log).count() >= self.voters.len().max(1) {
            self.majority_lost(state);
        }
        for peer in self.peers.keys() {
            state.send_control(*peer, Control::Repair(Repair::LogDamaged(state.boot)));
        }
        match self.until.filter(|until| *until <= state.now) {
            None => Ok(()),
            Some(_) if self.evidence_until > Time::ZERO => Err("too many voters have lost or damaged logs"),
            Some(_) => Err(
                "no leader was heard, and the voters are unknown; if other members are only down, start them and \
                 then restart this node",
            ),
        }
    }
}

const PEERS_MAX: usize = 1024;
