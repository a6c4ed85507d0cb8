//! Guests: the nodes that are connected to this one and can be invited to open a reverse connection.
//!
//! Requests flow from a connection's dialler to its acceptor. To reach a guest without an address, this node sends an
//! invitation on the guest's connection. The guest dials again, and the two swap roles after the handshake.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use quorate_core::NodeId;
use quorate_transport::Reason;
use tokio::sync::{mpsc, oneshot};

use crate::bulk::Event;
use crate::endpoint::Shared;
use crate::frame::{Header, Kind, Violation};
use crate::handshake::Class;
use crate::outbound::Dialled;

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

/// A request for a reverse connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Invitation {
    pub(crate) class: Class,
    /// Whether the connection renews one that is still in use.
    pub(crate) continues: bool,
}

/// Keeps a node in the table. Held by its main connection.
pub(crate) struct Visit {
    shared: Arc<Shared>,
    node: NodeId,
    is_removed: Arc<AtomicBool>,
}

impl Guests {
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

impl Invitation {
    pub(crate) fn to_header(self) -> Header {
        Header { request: self.class as u32, channel: self.continues.into(), ..Header::new(Kind::Open) }
    }

    pub(crate) fn from_header(header: &Header) -> Result<Self, Violation> {
        let class = Class::from_wire(header.request).ok_or(Violation::Unexpected(header.kind))?;
        Ok(Self { class, continues: header.channel == 1 })
    }
}

impl Visit {
    pub(crate) fn new(shared: Arc<Shared>, node: NodeId) -> Self {
        let mut guests = shared.lock_peers();
        let guest = guests.0.entry(node).or_default();
        guest.visits += 1;
        guest.is_removed.store(false, Ordering::Relaxed);
        let is_removed = guest.is_removed.clone();
        drop(guests);
        Self { shared, node, is_removed }
    }

    /// Sends pending and later invitations through `inbound`.
    pub(crate) fn serve(&self, inbound: mpsc::UnboundedSender<Event>) {
        let mut guests = self.shared.lock_peers();
        let Some(guest) = guests.0.get_mut(&self.node) else { return };
        guest.inbound = Some(inbound);
        guest.invited.retain(|_, (_, link)| !link.is_closed());
        guest.invited.values().for_each(|(invitation, _)| guest.send(*invitation));
    }

    /// Records a message from the node, which may need an answer.
    #[inline]
    pub(crate) fn heard(&self) {
        self.is_removed.store(false, Ordering::Relaxed);
    }
}

impl Drop for Visit {
    fn drop(&mut self) {
        let mut guests = self.shared.lock_peers();
        let Some(guest) = guests.0.get_mut(&self.node) else { return };
        guest.visits -= 1;
        if guest.visits == 0 {
            guests.0.remove(&self.node);
            if self.shared.peer(self.node).is_some_and(|peer| peer.address().is_none()) {
                self.shared.remove_peer(guests, self.node, Reason::Disconnected);
            }
        }
    }
}
