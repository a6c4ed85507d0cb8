//! What the task of a node with a seed may read and change.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_core::NodeId;

use super::consensus::state::Role;
use super::{Engine, Status, admin};
use crate::types::identity::{Identity, Instance};
use crate::types::membership::Report;

pub(crate) struct Overview {
    pub(crate) status: Status,
    /// The cluster whose log is on this node's disk.
    pub(crate) instance: Option<Instance>,
    pub(crate) has_seen_cluster: bool,
    /// The members of the newest configuration.
    pub(crate) members: BTreeSet<NodeId>,
    /// This node's address in that configuration, if it has one and there is a peer to use it.
    pub(crate) address: Option<String>,
    /// On a leader: the peers that answer, but make no durable progress.
    pub(crate) stalled: BTreeSet<NodeId>,
    /// The nodes that a stop check has counted on, and how long ago. Each check counts on the leader.
    pub(crate) counted: BTreeMap<NodeId, Duration>,
    /// On a leader that has heard from its peers.
    pub(crate) report: Option<Report>,
}

/// What stands in for a configured member list.
pub(crate) enum Formation {
    /// An empty node forms a cluster with these nodes, including itself.
    With(BTreeMap<NodeId, String>),
    Wait,
    /// A cluster exists. The node remembers this across restarts.
    Never,
    /// For a node with a log: these processes behind the seed have another cluster's. A restored cluster
    /// fences them.
    Beside(BTreeSet<NodeId>),
}

impl Engine {
    pub(crate) fn overview(&self) -> Overview {
        let state = &self.state;
        let identity = self.state.identity();
        let members = &state.configuration().members;
        let own = members.get(state.node()).filter(|own| members.len() > 1 && !own.address.is_empty());
        Overview {
            status: self.status(),
            instance: if state.log.stable() > 0 { identity.instance } else { None },
            has_seen_cluster: identity.joining || state.log.stable() > 0,
            members: members.keys().copied().collect(),
            address: own.map(|own| own.address.clone()),
            stalled: members
                .keys()
                .copied()
                .filter(|node| self.parts.member_list.is_stalled(state, *node))
                .collect(),
            counted: self.parts.stop_checks.counted(state),
            report: admin::answer_query(state, &self.parts.versions, &self.parts.stop_checks),
        }
    }

    pub(crate) fn form(&mut self, formation: Formation) {
        let state = &mut self.state;
        let is_empty = state.log.last() == 0;
        let members = match formation {
            Formation::Beside(strangers) if !is_empty => {
                state.config.bootstrap = (!strangers.is_empty()).then(|| strangers.into_iter().collect());
                return;
            }
            _ if !is_empty => return,
            Formation::With(members) => members,
            Formation::Never => {
                state.set_identity(Identity { joining: true, ..state.identity() });
                BTreeMap::new()
            }
            _ => BTreeMap::new(),
        };
        for (node, address) in &members {
            state.set_address(*node, 0, address);
        }
        let list = (!members.is_empty()).then(|| members.into_keys().collect());
        // A campaign is for one list.
        if state.config.bootstrap != list {
            state.config.bootstrap = list;
            state.set_role(Role::Follower);
            self.consensus.election.initial_members_changed(state);
        }
        state.dirty = true;
    }
}
