//! Publishes an endpoint's connectivity and its stop.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::NodeId;
use quorate_driver::handle::{Observer, Publisher, Stop, Unhealthy};
use quorate_transport::backend::PeerEventSender;
use quorate_transport::error::Refusal;
use quorate_transport::{PeerEvent, PeerEvents};
use tokio::sync::watch;

use crate::throttle::Throttle;

/// The connectivity of an [`Endpoint`](crate::Endpoint), from [`Handle::status`](crate::Handle::status).
#[derive(Clone, Default, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct EndpointStatus {
    /// The peers that are up. A node that only calls this one is not a peer.
    pub connected: BTreeSet<NodeId>,
    /// The peers whose latest handshake was rejected, with the cause.
    pub refused: BTreeMap<NodeId, Refusal>,
    /// Why the listener cannot accept connections, after repeated errors or a panic. It is cleared by the
    /// next accepted connection, or by a second without an error.
    pub listener_error: Option<String>,
    /// Why the latest incoming connection with a wrong cluster ID, certificate or secret, or with TLS on one
    /// side only, was rejected. The log has its origin.
    pub incoming_refusal: Option<Refusal>,
}

impl EndpointStatus {
    pub(crate) fn health(&self) -> Result<(), Unhealthy> {
        if let Some(error) = &self.listener_error {
            return Err(Unhealthy::new(format!("cannot accept connections: {error}")));
        }
        match self.refused.iter().find(|(_, why)| **why == Refusal::OldBoot) {
            Some((node, why)) => Err(Unhealthy::new(format!("refused by node {node}: {why}"))),
            None => Ok(()),
        }
    }

    /// Returns whether the status changed.
    fn apply(&mut self, event: PeerEvent) -> bool {
        match event {
            PeerEvent::Up { peer } => {
                self.refused.remove(&peer.node).is_some() | self.connected.insert(peer.node)
            }
            PeerEvent::Down { peer, .. } => self.connected.remove(&peer.node),
            PeerEvent::Refused { node, why } => self.refused.insert(node, why) != Some(why),
            _ => false,
        }
    }
}

/// Feeds both the `Transport` events, which last until the endpoint is dropped, and the `Handle`'s streams.
pub(crate) struct Reporter {
    transport_events: PeerEventSender,
    /// `None` after the stop, which ends the streams.
    publisher: Mutex<Option<Publisher<EndpointStatus, PeerEvent>>>,
    pub(crate) observer: Observer<EndpointStatus, PeerEvent>,
    pub(crate) stop: watch::Sender<Option<Stop>>,
    warnings: Throttle,
}

impl Reporter {
    pub(crate) fn new() -> Arc<Self> {
        let publisher = Publisher::new(EndpointStatus::default());
        Arc::new(Self {
            transport_events: PeerEventSender::new(TRANSPORT_EVENTS_MAX),
            observer: publisher.observer(),
            publisher: Mutex::new(Some(publisher)),
            stop: watch::Sender::new(None),
            warnings: Throttle::default(),
        })
    }

    pub(crate) fn transport_events(&self) -> PeerEvents {
        self.transport_events.listen()
    }

    pub(crate) fn emit(&self, event: PeerEvent) {
        if let Some(publisher) = &*self.publisher() {
            publisher.update_status(|status| status.apply(event));
            publisher.emit(event);
        }
        self.transport_events.tell(event);
    }

    pub(crate) fn forget_refusal(&self, node: NodeId) {
        self.update(|status| status.refused.remove(&node).is_some());
        self.transport_events.forget_refusal(node);
    }

    pub(crate) fn set_listener_error(&self, error: Option<String>) {
        self.update(|status| std::mem::replace(&mut status.listener_error, error) != status.listener_error);
    }

    pub(crate) fn incoming_refused(&self, origin: &str, why: Refusal) {
        self.update(|status| status.incoming_refusal.replace(why) != Some(why));
        if self.warnings.is_due() {
            tracing::warn!(origin, error = %why, "an incoming handshake failed");
        }
    }

    /// Reports the stop. The first reason is kept.
    pub(crate) fn stopped(&self, reason: Stop) {
        let Some(publisher) = self.publisher().take() else { return };
        publisher.update_status(|status| !std::mem::take(&mut status.connected).is_empty());
        drop(publisher);
        self.stop.send_replace(Some(reason));
    }

    fn update(&self, change: impl FnOnce(&mut EndpointStatus) -> bool) {
        if let Some(publisher) = &*self.publisher() {
            publisher.update_status(change);
        }
    }

    fn publisher(&self) -> MutexGuard<'_, Option<Publisher<EndpointStatus, PeerEvent>>> {
        self.publisher.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// How far a subscriber of `Transport::events` may fall behind.
const TRANSPORT_EVENTS_MAX: usize = 256;
