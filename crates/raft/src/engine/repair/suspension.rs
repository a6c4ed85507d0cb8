//! A node without a usable log asks its peers for a confirmation. It gives up only on evidence that none can come.

use std::collections::BTreeMap;

use quorate_core::{NodeId, Time};

use super::quarantine::memory;
use crate::engine::admission;
use crate::engine::state::State;
use crate::envelope::{Contents, Control, Envelope, LogState, Repair};

#[derive(Clone, Debug)]
pub(super) struct Suspension {
    /// The nodes that are known to be of this cluster, and whether each last had no log either.
    peers: BTreeMap<NodeId, bool>,
    /// When to give up, unless a leader is heard first.
    until: Option<Time>,
    /// Until then this group is confirmed, and only another group of the log can be in the way.
    confirmed_until: Time,
}

impl Suspension {
    pub(super) fn new(state: &State) -> Self {
        Self {
            peers: state.peers().into_iter().map(|peer| (peer, false)).collect(),
            until: None,
            confirmed_until: Time::ZERO,
        }
    }

    /// Notes a message's sender, and returns whether the engine handles the message.
    pub(super) fn admit(&mut self, state: &State, from: NodeId, envelope: &Envelope) -> bool {
        let (header, is_handled) = match &envelope.0 {
            Contents::Raft(header, _) => (header.unwrap_or_default(), false),
            Contents::Control(header, message) => {
                (*header, matches!(message.control, Control::Hello(_) | Control::Repair(_)))
            }
        };
        if header.instance == state.identity().instance
            && from != state.node()
            && self.peers.len() < PEERS_MAX
        {
            self.peers.insert(from, header.log == LogState::Empty);
            let has_leader =
                envelope.message().is_some_and(|message| admission::is_from_leader(&message.payload));
            self.until.take_if(|_| has_leader && self.confirmed_until <= state.now);
        }
        is_handled
    }

    pub(super) fn confirmed(&mut self, state: &State) {
        self.confirmed_until = state.now + memory(state).saturating_mul(2);
        self.majority_lost(state);
    }

    pub(super) fn majority_lost(&mut self, state: &State) {
        self.until.get_or_insert(state.now + state.config.change_timeout);
    }

    /// Asks all peers again. Returns false once it is time to give up.
    pub(super) fn ask(&mut self, state: &mut State) -> bool {
        // With a seed, the peers may be a few of many. Its task reports a cluster without a log.
        let without_log = 1 + self.peers.values().filter(|is_empty| **is_empty).count();
        if state.config.seed.is_none() && 2 * without_log > self.peers.len() {
            self.majority_lost(state);
        }
        self.peers
            .keys()
            .for_each(|peer| state.send_control(*peer, Control::Repair(Repair::LogDamaged(state.boot))));
        self.until.is_none_or(|until| until > state.now)
    }
}

const PEERS_MAX: usize = 1024;
