//! Ties a stream to what its peer's credential allows, until that is revoked.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};

use quorate_core::NodeId;
use quorate_transport::Access;
use quorate_transport::error::{Mistrust, Refusal};
use rustls::pki_types::{CertificateDer, UnixTime};
use tokio::io::{AsyncRead, ReadBuf};
use tokio::sync::oneshot;

use super::Tls;
use super::names::Identity;
use super::secret::Keys;
use super::verify::{Chains, Side};
use crate::stream::Stream;

/// What a peer has presented: its key or certificate, and then any intermediates.
type Chain = Vec<CertificateDer<'static>>;

#[derive(Clone)]
pub(super) enum Trusted {
    Keys(Arc<Keys>),
    Chains(Arc<Chains>),
}

/// The open streams, and some that have closed.
#[derive(Default)]
pub(super) struct Connections(Mutex<Vec<Connection>>);

struct Connection {
    chain: Chain,
    side: Side,
    access: Access,
    /// Dropping it ends the stream.
    open: oneshot::Sender<()>,
}

impl Tls {
    /// Binds an accepted stream to the nodes that its verified credential names, or to a client's access.
    pub(crate) fn bind(&self, mut stream: Stream, chain: Chain) -> io::Result<Stream> {
        let Some(leaf) = chain.first().cloned() else { return Ok(stream) };
        let tls = self.clone();
        let access = self.track(&mut stream, chain, Side::Client)?;
        if access == Access::Member {
            return Ok(stream.proven(move |identity| tls.names_node(&leaf, identity.node)));
        }
        // A certificate can have a node's name beside a client's.
        let is_node = move |node| tls.0.names.is_some() && tls.names_node(&leaf, node);
        Ok(stream
            .proven(|_| true)
            .restricted(move |identity| if is_node(identity.node) { Access::Member } else { access }))
    }

    /// Binds a dialled stream, which must lead to a member, and to `node` if one is given.
    pub(crate) fn bind_dialled(
        &self,
        mut stream: Stream,
        chain: Chain,
        node: Option<NodeId>,
    ) -> io::Result<Stream> {
        let named = chain.first().filter(|leaf| node.is_none_or(|node| self.names_node(leaf, node)));
        let tls = self.clone();
        let leaf = named.cloned().ok_or_else(|| untrusted(Mistrust::WrongName))?;
        self.track(&mut stream, chain, Side::Server)?;
        Ok(stream.proven(move |identity| tls.names_node(&leaf, identity.node)))
    }

    pub(super) fn close_revoked_up_to(&self, highest: Access) -> usize {
        let mut connections = self.connections();
        connections.retain(|it| !it.open.is_closed());
        let before = connections.len();
        connections.retain(|it| it.access > highest || self.access_of(&it.chain, it.side) == Some(it.access));
        before - connections.len()
    }

    fn track(&self, stream: &mut Stream, chain: Chain, side: Side) -> io::Result<Access> {
        // Under the lock, so that a reload during the handshake either shows here or finds the stream.
        let mut connections = self.connections();
        let access = self.access_of(&chain, side).ok_or_else(|| untrusted(Mistrust::Revoked))?;
        if connections.len() == connections.capacity() {
            connections.retain(|it| !it.open.is_closed());
        }
        let (open, revoked) = oneshot::channel();
        connections.push(Connection { chain, side, access, open });
        let inner = std::mem::replace(&mut stream.reader, Box::new(tokio::io::empty()));
        stream.reader = Box::new(Revocable { inner, revoked: Some(revoked), _table: self.clone() });
        Ok(access)
    }

    /// What a credential that a handshake has verified allows now.
    fn access_of(&self, chain: &Chain, side: Side) -> Option<Access> {
        let (leaf, intermediates) = chain.split_first()?;
        let current = self.current();
        match current.trusted {
            Trusted::Keys(keys) => keys
                .access_of(leaf)
                .filter(|access| *access == Access::Member || matches!(side, Side::Client)),
            Trusted::Chains(chains) => {
                let client = self.0.client_names.iter().find(|(_, name)| name.is_in(leaf));
                let is_valid = current.generation == 0
                    || chains.verify(side, leaf, intermediates, UnixTime::now()).is_ok();
                is_valid.then(|| client.map_or(Access::Member, |(access, _)| *access))
            }
        }
    }

    fn names_node(&self, certificate: &CertificateDer<'_>, node: NodeId) -> bool {
        let is_named = |names| Identity::of(names, node).is_ok_and(|identity| identity.is_in(certificate));
        self.0.names.as_deref().is_none_or(is_named)
    }

    fn connections(&self) -> MutexGuard<'_, Vec<Connection>> {
        self.0.connections.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Revocable {
    inner: Box<dyn AsyncRead + Send + Unpin>,
    revoked: Option<oneshot::Receiver<()>>,
    /// Keeps the sender alive.
    _table: Tls,
}

impl AsyncRead for Revocable {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.revoked.take_if(|revoked| Pin::new(revoked).poll(cx).is_ready());
        match self.revoked {
            Some(_) => Pin::new(&mut self.inner).poll_read(cx, buffer),
            None => Poll::Ready(Err(untrusted(Mistrust::Revoked))),
        }
    }
}

fn untrusted(why: Mistrust) -> io::Error {
    io::Error::other(Refusal::Untrusted(why))
}
