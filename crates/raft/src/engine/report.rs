//! Describes the members, for the member list and for the leader's decisions.

use std::collections::BTreeMap;

use super::consensus::State;
use super::versions::Versions;
use crate::types::membership::{Replica, Report};

/// The committed configuration and, on a leader, the state of each replica. `is_reserved` says whether this
/// node has a reservation to stop.
pub(super) fn report(state: &State, versions: &Versions, is_reserved: bool) -> Report {
    let mut configuration = state.log.committed_configuration().clone();
    // A restored node has no recorded address.
    for (node, member) in configuration.members.iter_mut().filter(|(_, member)| member.address.is_empty()) {
        member.address = state.config.addresses.get(node).cloned().unwrap_or_default();
    }
    let version = |node| configuration.revision.and(versions.reported(state, node));
    let own = Replica {
        store: state.store(),
        lag: state.is_leader().then_some(0),
        // No change may rely on a node that is about to stop.
        caught_up: !is_reserved,
        application: version(state.node()),
    };
    let mut replicas = BTreeMap::from([(state.node(), own)]);
    if let Some(leadership) = state.leadership() {
        for (node, peer) in leadership.peers().iter() {
            let Some(store) = peer.store else { continue };
            let lag = peer.is_reachable(state).then(|| state.log.commit().saturating_sub(peer.matched));
            let caught_up = leadership.is_caught_up(state, peer) && !peer.is_absent(state);
            replicas.insert(*node, Replica { store, lag, caught_up, application: version(*node) });
        }
    }
    Report { configuration, replicas }
}
