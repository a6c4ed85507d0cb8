//! Follows the transport's events for nodes that answer at another node's address.

use std::sync::Weak;

use quorate_core::NodeId;
use quorate_transport::error::Refusal;
use quorate_transport::{PeerEvent, PeerEvents, Transport};

/// Calls `report` with the node that was dialled and the one that answered, if the transport has no address
/// for that.
pub(super) async fn follow(
    transport: Weak<dyn Transport>,
    mut events: PeerEvents,
    report: impl Fn(NodeId, NodeId),
) {
    while let Some(event) = events.next().await {
        if let PeerEvent::Refused { node, why: Refusal::WrongNode { theirs } } = event {
            if transport.upgrade().is_some_and(|transport| !transport.has_peer_address(theirs)) {
                report(node, theirs);
            }
        }
    }
}
