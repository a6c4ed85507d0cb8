use std::sync::{Arc, MutexGuard};

use quorate_core::{Backoff, Jitter, NodeId};
use quorate_transport::{AddressError, Reason, Refusal};
use tokio::time::timeout;

use super::Endpoint;
use crate::frame::FrameReader;
use crate::guests::Guests;
use crate::handshake::{self, Class, HandshakeError, Hello, within};
use crate::outbound::Route;
use crate::peer::{Attempt, Location, Peer};
use crate::reach::Reach;
use crate::{Stream, waiter};

/// The peer table.
impl Endpoint {
    /// Adds a peer or updates its address, and pins the peer to that address.
    ///
    /// A new peer is dialled immediately; adding it copies the peer table. A changed address ends any backoff or
    /// attempt in progress, while established connections are kept. A malformed address is logged as an error, and the
    /// peer is unreachable until it is corrected.
    ///
    /// [`set_peer_address`](quorate_transport::Transport::set_peer_address) returns that error instead. It also does
    /// not pin the peer, so it can fall back on a [reverse connection](Self#reverse-connections).
    ///
    /// Does nothing for the local node or after shutdown.
    #[doc(alias = "add_peer", alias = "connect")]
    pub fn set_peer(&self, node: NodeId, address: impl Into<String>) {
        let address = address.into();
        if let Err(error) = self.check_address(&address) {
            tracing::error!(local = %self.shared.local.node, peer = %node, %error, "peer is unreachable");
        }
        // `set_peer` is documented to do nothing after shutdown.
        let _ =
            self.locate(node, Location { address: Some(address), is_pinned: true, ..Location::default() });
    }

    /// Removes a peer and gracefully closes the connections to it.
    ///
    /// New sends fail with `UnknownPeer`. If the peer is connected, [`Down`](quorate_transport::PeerEvent::Down) is
    /// emitted immediately, queued messages are sent, and calls in flight may finish. The peer can still connect to
    /// this node, and can be answered once it reconnects or sends again.
    ///
    /// To change an address, call only [`set_peer`](Self::set_peer). Removing and re-adding a peer replaces its
    /// draining connections, which fails their calls with `Indeterminate` and may lose one-way messages.
    pub fn remove_peer(&self, node: NodeId) {
        let guests = self.shared.lock_peers();
        guests.hide(node);
        self.shared.remove_peer(guests, node, Reason::UnknownPeer);
    }

    pub(super) fn check_address(&self, address: &str) -> Result<(), AddressError> {
        self.shared.connector.check_address(address).map_err(|cause| AddressError::invalid(address, cause))
    }

    /// Adds a peer or replaces its location.
    pub(super) fn locate(&self, node: NodeId, location: Location) -> Result<(), AddressError> {
        let locked = self.lock_open().ok_or(AddressError::Closed)?;
        let Some(peer) = self.shared.peer(node) else {
            if node != self.shared.local.node {
                self.add_peer(&locked, node, location);
            }
            return Ok(());
        };
        let mut known = peer.location();
        known.is_pinned = location.is_pinned;
        if known.address != location.address {
            *known = location;
            drop((known, locked));
            peer.links().for_each(|link| link.readdressed());
        }
        Ok(())
    }

    /// Makes a peer of a node that is connected to this one. That waits for the first send, so a client that only
    /// calls costs no task and no event.
    #[cold]
    pub(super) fn guest(&self, node: NodeId) -> Option<Arc<Peer>> {
        let guests = self.lock_open()?;
        let added = || guests.contains(node).then(|| self.add_peer(&guests, node, Location::default()));
        self.shared.peer(node).or_else(added)
    }

    pub(super) async fn dial_seed(&self, address: &str) -> Result<NodeId, AddressError> {
        self.check_address(address)?;
        if *self.closing.borrow() {
            return Err(AddressError::Closed);
        }
        let (stream, theirs) = self.identify(address).await.map_err(|error| match error.refusal() {
            Some(refusal) => AddressError::refused(address, refusal),
            None => AddressError::unreachable(address, error),
        })?;
        let (node, up) = (theirs.identity.node, Attempt::Up(theirs.identity.boot));
        let is_new = self.shared.peer(node).is_none();
        let mut attempts = self.adopt(&theirs, address, stream)?.attempt.subscribe();
        let ended = attempts.wait_for(|now| *now == up || !matches!(now, Attempt::Pending | Attempt::Up(_)));
        let limit = 2 * self.shared.config.handshake_timeout;
        let error = match timeout(limit, ended).await.ok().and_then(Result::ok).as_deref() {
            Some(Attempt::Up(_)) => return Ok(node),
            _ if *self.closing.borrow() => AddressError::Closed,
            Some(Attempt::Refused(refusal)) => AddressError::refused(address, *refusal),
            Some(Attempt::Failed(cause)) => AddressError::unreachable(address, cause.as_str()),
            _ => AddressError::unreachable(address, format!("node {node} did not connect within {limit:?}")),
        };
        let locked = self.shared.lock_peers();
        if is_new && self.shared.peer(node).is_some_and(|peer| peer.address().as_deref() == Some(address)) {
            self.shared.remove_peer(locked, node, Reason::UnknownPeer);
        }
        Err(error)
    }

    /// Connects and asks which node is there.
    async fn identify(&self, address: &str) -> Result<(Stream, Hello), HandshakeError> {
        let shared = &self.shared;
        let limit = shared.config.handshake_timeout;
        let mut stream = within(limit, "connecting", shared.connector.connect_seed(address)).await?;
        let (mut reader, ours) = (FrameReader::new(0), shared.hello(shared.local.node, Class::Main));
        let theirs =
            within(limit, "the handshake", handshake::identify(&mut stream, &mut reader, &ours)).await?;
        if shared.boots.is_old(&theirs.met(shared.boots.arrival())) {
            return Err(Refusal::Replaced { theirs: theirs.identity.boot }.into());
        }
        Ok((stream, theirs))
    }

    /// Hands an identified stream to its node's link, unless that is connected to the same process.
    fn adopt(&self, theirs: &Hello, address: &str, stream: Stream) -> Result<Arc<Peer>, AddressError> {
        let (node, boot) = (theirs.identity.node, theirs.identity.boot);
        let found = Some(stream.resolved.map_or_else(|| address.to_owned(), |resolved| resolved.to_string()));
        let locked = self.lock_open().ok_or(AddressError::Closed)?;
        let Some(peer) = self.shared.peer(node) else {
            let location =
                Location { address: Some(address.to_owned()), is_pinned: false, found, opened: Some(stream) };
            return Ok(self.add_peer(&locked, node, location));
        };
        let mut location = peer.location();
        location.address.get_or_insert_with(|| address.to_owned());
        let is_up = *peer.attempt.borrow() == Attempt::Up(boot);
        if !is_up {
            (location.found, location.opened) = (found, Some(stream));
            peer.attempt.send_modify(|attempt| {
                if !matches!(attempt, Attempt::Up(_)) {
                    *attempt = Attempt::Pending;
                }
            });
        }
        drop((location, locked));
        for link in peer.links().filter(|_| !is_up) {
            link.heard(boot);
            link.readdressed();
        }
        Ok(peer)
    }

    /// Locks the table unless the endpoint is closing. A shutdown that begins later finds what is added.
    fn lock_open(&self) -> Option<MutexGuard<'_, Guests>> {
        let locked = self.shared.lock_peers();
        (!*self.closing.borrow()).then_some(locked)
    }

    fn add_peer(&self, locked: &MutexGuard<'_, Guests>, node: NodeId, location: Location) -> Arc<Peer> {
        let config = &self.shared.config;
        let peer = Arc::new(Peer::new(location, Reach::new(node, self.shared.reporter.clone()), config));
        self.shared.change_peers(locked, |peers| peers.insert(node, peer.clone()));
        for class in [Class::Main, Class::Bulk] {
            let route = Route { node, class, peer: peer.clone(), shared: self.shared.clone() };
            let rng = self.shared.fork_rng();
            let backoff = Backoff::new(config.backoff_min, config.backoff_max, Jitter::Equal, rng);
            self.spawn(waiter::working_for(class, route.serve(backoff)));
        }
        peer
    }
}
