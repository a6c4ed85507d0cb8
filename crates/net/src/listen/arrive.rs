//! The handshakes of connections that this node will serve.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use quorate_core::NodeId;
use quorate_transport::Access;
use quorate_transport::error::Refusal;
use tokio::time::timeout;

use super::headroom::Headroom;
use super::places::{Caller, Place, Places};
use crate::frame::{FrameReader, Invitation};
use crate::handshake::{self, Dialled, HandshakeError, Hello, Rejection, within};
use crate::shared::{Shared, Visit};
use crate::stream::{Accepted, Stream};
use crate::telemetry;

/// A connection whose handshake is done.
pub(super) struct Arrived {
    pub(super) stream: Stream,
    pub(super) reader: FrameReader,
    pub(super) theirs: Hello,
    pub(super) access: Access,
    pub(super) place: Place,
    pub(super) visit: Option<Visit>,
    /// The connection's sequence number.
    pub(super) arrival: u64,
    /// Orders a peer's connections where their serial numbers do not. It is taken before the peer can learn
    /// of this one and open the next.
    pub(super) order: u64,
}

pub(super) struct Arriving {
    shared: Arc<Shared>,
    places: Arc<Places>,
    arrival: u64,
    headroom: Headroom,
}

impl Arriving {
    pub(super) fn new(shared: Arc<Shared>, places: Arc<Places>, headroom: Headroom) -> Self {
        Self { arrival: shared.boots.arrival(), shared, places, headroom }
    }

    /// Runs the handshake of an incoming stream.
    pub(super) async fn accept(self, accepted: Accepted) -> Option<Arrived> {
        let Accepted { origin, open } = accepted;
        let handshake_timeout = self.shared.config.handshake_timeout;
        match timeout(handshake_timeout, async { self.shake(open.await?).await }).await {
            Ok(Ok(arrived)) => return arrived,
            Ok(Err(error)) => {
                tracing::debug!(%origin, %error, "incoming handshake failed");
                if let HandshakeError::Refused(why) = error {
                    telemetry::handshake_failed(Some(why));
                }
                if let Some(
                    why @ (Refusal::WrongCluster { .. } | Refusal::Untrusted(_) | Refusal::NotQuorate),
                ) = error.refusal()
                {
                    self.shared.reporter.incoming_refused(&origin, why);
                }
            }
            Err(_) => {
                tracing::debug!(%origin, ?handshake_timeout, "closed incoming connection: handshake timed out")
            }
        }
        None
    }

    /// Opens the reverse connection that a peer asked for.
    pub(super) async fn reverse(self, node: NodeId, invitation: Invitation) -> Option<Arrived> {
        let opened = self.open_reverse(node, invitation).await;
        opened
            .inspect_err(|error| tracing::debug!(peer = %node, %error, "cannot open a reverse connection"))
            .ok()
    }

    fn caller(&self, theirs: &Hello) -> Caller {
        match self.shared.address_of(theirs.identity.node) {
            Some(_) => Caller::Peer,
            None if theirs.has_listener => Caller::Server,
            None => Caller::Client,
        }
    }

    /// Returns `None` for a reverse connection, which goes to the link that asked for it.
    async fn shake(&self, mut stream: Stream) -> Result<Option<Arrived>, HandshakeError> {
        let Self { shared, places, arrival, headroom } = self;
        let mut reader = FrameReader::new(0);
        let mut place = None;
        let mut visit = None;
        let mut link = None;
        let mut order = *arrival;
        let mut access = Access::Member;
        // A TLS client without a certificate must not receive what is meant for the node that it claims to
        // be.
        let is_anonymous = stream.is_sealed() && !stream.is_proven();
        // All is reserved before the reply, so that an accepted peer is not then disconnected or unknown.
        let object = |theirs: &mut Hello, granted| {
            access = granted;
            if access < Access::Member {
                theirs.identity.node = shared.client_id(&theirs.identity);
            }
            let node = theirs.identity.node;
            let is_anonymous = is_anonymous || access < Access::Member;
            // A stream that began with an inquiry may have waited while the peer used other connections.
            order = shared.boots.arrival();
            if shared.boots.is_old(&theirs.met(*arrival)) {
                return Rejection::OldBoot;
            }
            match (theirs.is_reverse, is_anonymous) {
                (true, true) => return Rejection::Distrust,
                (true, false) if !places.has_descriptor(node, self.caller(theirs), *headroom) => {}
                (true, false) => link = shared.lock_peers().take_invited(node, theirs.class),
                (false, true) => place = places.take(node, theirs.class, Caller::Client, *headroom),
                (false, false) => place = places.take(node, theirs.class, self.caller(theirs), *headroom),
            }
            if place.is_some() && theirs.is_invitable && !is_anonymous {
                visit = Some(Visit::new(shared.clone(), node));
            }
            if place.is_some() || link.is_some() { Rejection::None } else { Rejection::Full }
        };
        let answer = |theirs: &Hello| {
            let ours = shared.hello(theirs.identity.node, theirs.class);
            if theirs.is_reverse { Hello { serial: shared.serials.next(), ..ours } } else { ours }
        };
        let theirs = match handshake::accept(&mut stream, &mut reader, answer, object).await {
            Err(refused @ HandshakeError::Refused(_)) => {
                // Close gracefully: some streams discard the last write on drop, and the peer needs the
                // reason.
                stream.finish(CLOSE_WAIT_MAX).await;
                return Err(refused);
            }
            negotiated => negotiated?,
        };
        if let Some(link) = link {
            let standing = shared.boots.meet(&theirs.met(*arrival)).ok_or(Refusal::OldBoot)?;
            // If the link has given up meanwhile, the connection is closed.
            let _ = link.send(Dialled { stream, reader, theirs, standing });
            return Ok(None);
        }
        Ok(place.map(|place| Arrived {
            stream,
            reader,
            theirs,
            access,
            place,
            visit,
            arrival: *arrival,
            order,
        }))
    }

    async fn open_reverse(self, node: NodeId, invitation: Invitation) -> Result<Arrived, HandshakeError> {
        let Self { shared, places, arrival, headroom } = self;
        let Invitation { class, continues } = invitation;
        let address = shared.peer(node).and_then(|peer| {
            let location = peer.location();
            location.found.clone().or_else(|| location.address.clone())
        });
        let address = address.ok_or_else(|| io::Error::other("the peer was removed"))?;
        let place = places.take(node, class, Caller::Peer, headroom).ok_or(Refusal::Full)?;
        let mut stream = shared.connect(node, &address).await?;
        let mut reader = FrameReader::new(0);
        let ours = Hello { is_reverse: true, ..shared.hello(node, class) };
        let shaking = handshake::dial(&mut stream, &mut reader, &ours, |_| Ok(()));
        let (theirs, ()) = within(shared.config.handshake_timeout, "the handshake", shaking).await?;
        let theirs = Hello { class, continues, ..theirs };
        Ok(Arrived {
            stream,
            reader,
            theirs,
            access: Access::Member,
            place,
            visit: None,
            arrival,
            order: arrival,
        })
    }
}

/// How long a refused peer may take to close the connection.
const CLOSE_WAIT_MAX: Duration = Duration::from_millis(500);
