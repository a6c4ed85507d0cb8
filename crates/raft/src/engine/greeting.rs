//! Sends this node's hello. The [handshake](super::handshake) answers those of its peers.

use quorate_core::NodeId;

use super::Output;
use super::clocks::Clocks;
use super::consensus::State;
use super::versions::Versions;
use crate::types::envelope::{Control, Hello, Profile};

/// Greets a node that this one is adding, or has just added.
pub(super) fn greet_new_member(state: &mut State, versions: &Versions, clocks: &Clocks, to: NodeId) {
    greet(state, versions, clocks, to, true);
}

/// On a leader that has appended a configuration: greets the peers that it has never heard from. They need
/// its address to answer.
pub(super) fn greet_new_members(state: &mut State, versions: &Versions, clocks: &Clocks) {
    for node in state.peers() {
        let peer = state.leadership().and_then(|leadership| leadership.peer(node));
        if peer.is_some_and(|peer| peer.heard.is_none()) {
            greet_new_member(state, versions, clocks, node);
        }
    }
}

pub(super) fn greet(state: &mut State, versions: &Versions, clocks: &Clocks, to: NodeId, is_adding: bool) {
    send(state, to, own_hello(state, versions, clocks, to, is_adding));
}

pub(super) fn send(state: &mut State, to: NodeId, hello: Hello) {
    if let Some(address) = state.contacts.alternate_address(to, state.config.addresses.get(&to)) {
        state.outbox.push(Output::SetAddress { node: to, address });
    }
    state.send_control(to, Control::Hello(hello));
}

pub(super) fn own_hello(
    state: &State,
    versions: &Versions,
    clocks: &Clocks,
    to: NodeId,
    is_adding: bool,
) -> Hello {
    let node = state.node();
    let configuration = state.configuration();
    let profile = Profile { application: versions.declared(state), wall: clocks.for_hello(state.now) };
    // A peer could not take back an address from an entry that is later overwritten.
    let previous =
        state.log.configuration_at(configuration.version.saturating_sub(1).max(state.log.commit()));
    let records = configuration.members.get(node).zip(previous.members.get(node));
    let is_moving = records.is_some_and(|(new, old)| new.address != old.address);
    Hello {
        is_reply: false,
        format: versions.hello_format(),
        version: configuration.version,
        address: if is_moving { String::new() } else { state.contacts.address(node).to_owned() },
        receiver_is_member: state.is_member(to) || is_adding,
        bootstrap: state.config.initial_members(),
        awaits: state.hard().vote,
        joining: state.identity().joining,
        has_leader: state.leader().is_some(),
        predecessors: configuration.predecessors.clone(),
        profile: Some(profile),
    }
}
