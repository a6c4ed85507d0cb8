mod watched;

use std::fmt;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use quorate_core::NodeId;
use quorate_transport::NodeIdentity;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::{Instant, timeout};

use self::watched::{Signs, Watched};
use crate::frame::Integrity;

/// Opens byte streams to peers. Implement it, with [`Acceptor`], to bring another kind of stream: a Unix
/// socket, TLS, vsock, a simulated link. [`Endpoint`](crate::Endpoint) supplies everything above.
#[async_trait]
pub trait Connector: Send + Sync + 'static {
    /// Opens a stream to `node` at `address`.
    ///
    /// Called anew for each attempt, so names are to be resolved here, each time. `node` is for streams that
    /// prove who is at the other end; the handshake above checks it in any case. The endpoint limits how
    /// long it takes.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future must abandon the attempt.
    ///
    /// # Errors
    ///
    /// Any I/O error; the endpoint tries again after a pause. One that carries a
    /// [`Refusal`](quorate_transport::Refusal), itself or as a source, counts as a refused handshake: it is
    /// told once, and tried again more slowly.
    async fn connect(&self, node: NodeId, address: &str) -> io::Result<Stream>;

    /// Waits until something has changed since the last [`connect`](Self::connect) to this node and address
    /// that makes another attempt worth while: other certificates, another answer to a name. By default
    /// nothing ever does.
    ///
    /// The endpoint asks after a failed attempt. It then ends the pause and begins again from the shortest
    /// one, at most once a second for each connection.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future must lose no change: the next call returns at once if there has been one.
    async fn changed(&self, node: NodeId, address: &str) {
        let _ = (node, address);
        std::future::pending().await
    }
}

/// Takes byte streams from peers. The other half of [`Connector`].
#[async_trait]
pub trait Acceptor: Send + Sync + 'static {
    /// Waits for the next stream.
    ///
    /// It must not wait for the peer once the stream has come: what still has to be done with it (a TLS
    /// handshake) belongs into [`Accepted::later`], or one silent client would lock all others out.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future must lose no stream.
    ///
    /// # Errors
    ///
    /// Any I/O error; the endpoint logs it and tries again after a pause.
    async fn accept(&self) -> io::Result<Accepted>;

    /// The address that peers can dial.
    fn address(&self) -> String;
}

/// A stream that has arrived, perhaps not yet ready for use.
pub struct Accepted {
    pub(crate) origin: String,
    pub(crate) open: Pin<Box<dyn Future<Output = io::Result<Stream>> + Send>>,
}

impl Accepted {
    /// A stream that is ready. `origin` is for logs.
    pub fn ready(origin: impl Into<String>, stream: Stream) -> Self {
        Self::later(origin, async move { Ok(stream) })
    }

    /// A stream on which `open` has to be done first; the endpoint limits how long that takes, and how many
    /// are in that state.
    pub fn later(
        origin: impl Into<String>,
        open: impl Future<Output = io::Result<Stream>> + Send + 'static,
    ) -> Self {
        Self { origin: origin.into(), open: Box::pin(open) }
    }
}

impl fmt::Debug for Accepted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Accepted(from {})", self.origin)
    }
}

/// A two-way byte stream: ordered, and reliable until it ends.
pub struct Stream {
    pub(crate) reader: Box<dyn AsyncRead + Send + Unpin>,
    pub(crate) writer: Box<dyn AsyncWrite + Send + Unpin>,
    /// What this end offers, and after the handshake what both have agreed on.
    pub(crate) integrity: Integrity,
    vouches: Option<Arc<Vouching>>,
    established: Option<Box<dyn FnOnce() + Send>>,
    /// Of life, beneath the layers around it.
    signs: Option<Signs>,
}

/// Whether the other end of a stream may be who it says it is.
type Vouching = dyn Fn(&NodeIdentity) -> bool + Send + Sync;

impl Stream {
    /// A stream of one object; its halves share a lock.
    pub fn new(io: impl AsyncRead + AsyncWrite + Send + Unpin + 'static) -> Self {
        let (reader, writer) = tokio::io::split(io);
        Self::from_halves(reader, writer)
    }

    /// A stream of two halves, for kinds that can be split without a lock.
    pub fn from_halves(
        reader: impl AsyncRead + Send + Unpin + 'static,
        writer: impl AsyncWrite + Send + Unpin + 'static,
    ) -> Self {
        Self {
            reader: Box::new(reader),
            writer: Box::new(writer),
            integrity: Integrity::Checksum,
            vouches: None,
            established: None,
            signs: None,
        }
    }

    /// The same stream, whose other end has proved who it is: `vouches` says whether that proof fits the
    /// identity that the other end states in the handshake. Where it doesn't, the connection is refused as
    /// [untrusted](quorate_transport::Refusal::Untrusted). What was proved before still has to fit as well.
    ///
    /// Proofs get stale, so such a stream is replaced after
    /// [`connection_age_max`](crate::EndpointConfig::connection_age_max). A stream without a proof is believed
    /// whatever it states, and kept for as long as it lasts.
    pub fn proven(mut self, vouches: impl Fn(&NodeIdentity) -> bool + Send + Sync + 'static) -> Self {
        let before = self.vouches.take();
        self.vouches = Some(Arc::new(move |identity: &NodeIdentity| {
            before.as_ref().is_none_or(|before| before(identity)) && vouches(identity)
        }));
        self
    }

    /// The same stream, which authenticates every byte and fails rather than give out a changed one, as TLS and QUIC do.
    ///
    /// If both ends say so, the bodies of frames go without their weaker checksum, which costs two thirds of what AES-GCM does. A
    /// stream that is [wrapped](Self::wrapped) is not sealed any more, since nothing checks the layer's own work.
    pub fn sealed(mut self) -> Self {
        self.integrity = Integrity::Sealed;
        self
    }

    /// The same stream, with something to do once the handshake above it has succeeded. A connector learns
    /// from it that the address was a good one: it may lead to another process, which doesn't show before
    /// that.
    pub fn when_established(mut self, act: impl FnOnce() + Send + 'static) -> Self {
        let before = self.established.take();
        self.established = Some(Box::new(move || {
            if let Some(before) = before {
                before();
            }
            act();
        }));
        self
    }

    /// Puts a layer around the stream (encryption, counting, delay) that keeps what the stream has proved and
    /// what is to be done when it is established.
    ///
    /// # Errors
    ///
    /// What `layer` ends with; the stream is gone then.
    pub async fn wrapped<F, T>(mut self, layer: impl FnOnce(Self) -> F) -> io::Result<Self>
    where
        F: Future<Output = io::Result<T>>,
        T: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        let (vouches, established) = (self.vouches.take(), self.established.take());
        if self.signs.is_none() {
            let signs = Signs::new();
            self = Self::from_halves(
                Watched::new(self.reader, signs.clone()),
                Watched::new(self.writer, signs.clone()),
            );
            self.signs = Some(signs);
        }
        let signs = self.signs.take();
        let wrapped = Self::new(layer(self).await?);
        Ok(Self { vouches, established, signs, ..wrapped })
    }

    /// Whether it [authenticates every byte](Self::sealed).
    pub fn is_sealed(&self) -> bool {
        self.integrity == Integrity::Sealed
    }

    /// Whether the other end has proved who it is.
    pub fn is_proven(&self) -> bool {
        self.vouches.is_some()
    }

    /// Whether the other end can be `identity`, as far as it has proved anything.
    pub(crate) fn vouches_for(&self, identity: &NodeIdentity) -> bool {
        self.vouches.as_ref().is_none_or(|vouches| vouches(identity))
    }

    /// When the other end last gave a sign of life that a layer around the stream may not have let through.
    pub(crate) fn heard_beneath(&self) -> Option<Instant> {
        self.signs.as_ref().map(Signs::last)
    }

    /// When the stream beneath such a layer last took more after it was full.
    pub(crate) fn took_beneath(&self) -> Option<Instant> {
        self.signs.as_ref().map(Signs::took)
    }

    /// The handshake above has succeeded.
    pub(crate) fn establish(&mut self) {
        if let Some(established) = self.established.take() {
            established();
        }
    }

    /// Ends the stream in order: says that nothing more comes, and takes in what the other end still says
    /// until it has nothing more either, or `limit` has passed.
    ///
    /// A TCP socket that is closed with input unread is reset, and then the other end may never see what was
    /// written last.
    pub(crate) async fn finish(mut self, limit: Duration) {
        let finishing = async {
            self.writer.shutdown().await?;
            let mut ignored = vec![0; IGNORED_AT_ONCE];
            while self.reader.read(&mut ignored).await? > 0 {}
            Ok::<_, io::Error>(())
        };
        // The connection ends in any case; nothing is learnt from how.
        let _ = timeout(limit, finishing).await;
    }
}

/// For connectors that wrap another one's streams. What the stream has [proved](Stream::proven) and what is to
/// be done [when it is established](Stream::when_established) belong to the stream itself: a wrapper must carry
/// them over, and [`wrapped`](Stream::wrapped) does.
impl AsyncRead for Stream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.reader).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Stream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.writer).poll_write(cx, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.writer).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.writer.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.writer).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.writer).poll_shutdown(cx)
    }
}

impl fmt::Debug for Stream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Stream({})", if self.is_proven() { "proven" } else { "unproven" })
    }
}

/// How many bytes are taken in at once when nobody wants them any more.
const IGNORED_AT_ONCE: usize = 16 << 10;

#[cfg(test)]
mod tests {
    use quorate_core::{BootId, ClusterId};

    use super::*;

    #[test]
    fn a_second_proof_does_not_undo_the_first() {
        let of = |node| NodeIdentity::new(ClusterId::new(1), NodeId::new(node), BootId::new(1));
        let stream = Stream::new(tokio::io::duplex(1).0);
        assert!(stream.vouches_for(&of(1)));
        let stream =
            stream.proven(|identity| identity.node.get() != 2).proven(|identity| identity.node.get() != 3);
        assert!(stream.is_proven());
        assert_eq!([1, 2, 3].map(|node| stream.vouches_for(&of(node))), [true, false, false]);
    }
}
