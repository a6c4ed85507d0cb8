//! Guests: the nodes that are connected to this one and can be invited to open a reverse connection.
//!
//! Requests flow from a connection's dialler to its acceptor. To reach a guest without an address, this node
//! sends an invitation on the guest's connection. The guest dials again, and the two swap roles after the
//! handshake.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_core::NodeId;
use tokio::sync::{mpsc, oneshot};

use crate::bulk::Event;
use crate::frame::{Class, Invitation};
use crate::handshake::Dialled;

/// An entry lasts as long as its node has a main connection, so `connections_max` bounds the table.
#[derive(Default)]
pub(crate) struct Guests(BTreeMap<NodeId, Guest>);

#[derive(Default)]
struct Guest {
    visits: usize,
    /// The connection that is being served.
    inbound: Option<mpsc::UnboundedSender<Event>>,
    /// Set when the node is removed as a peer, and cleared by its next message.
    is_removed: Arc<AtomicBool>,
    invited: BTreeMap<Class, (Invitation, oneshot::Sender<Dialled>)>,
}

impl Guests {
    /// Counts a main connection of the node. Returns the flag that hides the node, for that connection to
    /// clear.
    pub(crate) fn arrive(&mut self, node: NodeId) -> Arc<AtomicBool> {
        let guest = self.0.entry(node).or_default();
        guest.visits += 1;
        guest.is_removed.store(false, Ordering::Relaxed);
        guest.is_removed.clone()
    }

    /// Sends the node's pending and later invitations through `inbound`.
    pub(crate) fn serve(&mut self, node: NodeId, inbound: mpsc::UnboundedSender<Event>) {
        let Some(guest) = self.0.get_mut(&node) else { return };
        guest.inbound = Some(inbound);
        guest.invited.retain(|_, (_, link)| !link.is_closed());
        guest.invited.values().for_each(|(invitation, _)| guest.send(*invitation));
    }

    /// Counts the end of a main connection. Returns whether it was the node's last one.
    pub(crate) fn leave(&mut self, node: NodeId) -> bool {
        let Some(guest) = self.0.get_mut(&node) else { return false };
        guest.visits -= 1;
        let was_last = guest.visits == 0;
        if was_last {
            self.0.remove(&node);
        }
        was_last
    }

    pub(crate) fn contains(&self, node: NodeId) -> bool {
        self.0.get(&node).is_some_and(|guest| !guest.is_removed.load(Ordering::Relaxed))
    }

    /// Hides the node until it sends again or reconnects.
    pub(crate) fn hide(&self, node: NodeId) {
        if let Some(guest) = self.0.get(&node) {
            guest.is_removed.store(true, Ordering::Relaxed);
        }
    }

    /// Asks the node for a connection. The receiver fails if the node leaves first.
    pub(crate) fn invite(
        &mut self,
        node: NodeId,
        invitation: Invitation,
    ) -> Option<oneshot::Receiver<Dialled>> {
        let guest = self.0.get_mut(&node)?;
        let (sender, receiver) = oneshot::channel();
        guest.invited.insert(invitation.class, (invitation, sender));
        guest.send(invitation);
        Some(receiver)
    }

    /// Takes the link that waits for a reverse connection, if there is one.
    pub(crate) fn take_invited(&mut self, node: NodeId, class: Class) -> Option<oneshot::Sender<Dialled>> {
        let (_, link) = self.0.get_mut(&node)?.invited.remove(&class)?;
        Some(link).filter(|link| !link.is_closed())
    }
}

impl Guest {
    fn send(&self, invitation: Invitation) {
        if let Some(inbound) = &self.inbound {
            // If the connection has ended, its successor sends the invitation.
            let _ = inbound.send(Event::Invited(invitation));
        }
    }
}
