use std::io;
use std::time::Duration;

use quorate_transport::error::Refusal;
use tokio::time::sleep;

use super::Route;
use crate::frame::{Class, FrameReader, Invitation};
use crate::handshake::{self, Dialled, HandshakeError, Hello, within};
use crate::stream::Stream;

/// One connection attempt.
impl Route {
    /// Opens a connection; one that `continues` takes over from one that is still in use.
    ///
    /// The peer's addresses and an invitation are tried in turn, not together, because at the peer the later
    /// connection would replace the earlier.
    pub(super) async fn dial(&self, continues: bool) -> Result<Dialled, HandshakeError> {
        let is_invitable = || {
            let is_pinned = self.peer.location().is_pinned;
            !is_pinned && self.shared.lock_peers().contains(self.node)
        };
        let invitable = async {
            sleep(HEAD_START).await;
            while !is_invitable() {
                sleep(HEAD_START).await;
            }
        };
        tokio::select! {
            biased;
            direct = self.dial_addresses(continues) => match direct {
                Err(error) if is_invitable() => {
                    tracing::debug!(peer = %self.node, %error, "asking for a reverse connection");
                }
                direct => return direct,
            },
            () = invitable => {}
        }
        let invitation = Invitation { class: self.class, continues };
        let invited = self.shared.lock_peers().invite(self.node, invitation);
        let arriving = async { invited.ok_or_else(no_address)?.await.map_err(|_| no_address()) };
        Ok(within(2 * self.shared.config.handshake_timeout, "the reverse connection", arriving).await?)
    }

    async fn dial_addresses(&self, continues: bool) -> Result<Dialled, HandshakeError> {
        let (opened, found, address) = {
            let mut location = self.peer.location();
            let opened = location.opened.take_if(|_| self.class == Class::Main);
            (opened, location.found.clone(), location.address.clone().ok_or_else(no_address)?)
        };
        // The peer may have closed the stream since it identified itself.
        if let Some(stream) = opened {
            if let Ok(dialled) = self.shake(stream, continues).await {
                return Ok(dialled);
            }
        }
        let Some(found) = found.filter(|found| *found != address) else {
            return self.dial_address(&address, continues).await;
        };
        if let Ok(dialled) = self.dial_address(&found, continues).await {
            return Ok(dialled);
        }
        let dialled = self.dial_address(&address, continues).await?;
        self.peer.location().found.take_if(|known| *known == found);
        Ok(dialled)
    }

    async fn dial_address(&self, address: &str, continues: bool) -> Result<Dialled, HandshakeError> {
        self.shake(self.shared.connect(self.node, address).await?, continues).await
    }

    async fn shake(&self, mut stream: Stream, continues: bool) -> Result<Dialled, HandshakeError> {
        let is_invitable = self.class == Class::Main;
        let serial = self.shared.serials.next();
        let hello = Hello { continues, is_invitable, serial, ..self.shared.hello(self.node, self.class) };
        let boots = &self.shared.boots;
        let arrival = boots.arrival();
        let judge = |theirs: &Hello| {
            boots.meet(&theirs.met(arrival)).ok_or(Refusal::Replaced { theirs: theirs.identity.boot })
        };
        let mut reader = FrameReader::new(0);
        let shaking = handshake::dial(&mut stream, &mut reader, &hello, judge);
        let (theirs, standing) =
            within(self.shared.config.handshake_timeout, "the handshake", shaking).await?;
        Ok(Dialled { stream, reader, theirs, standing })
    }
}

fn no_address() -> io::Error {
    io::Error::new(
        io::ErrorKind::NotConnected,
        "the peer is not connected to this node and has no usable address",
    )
}

/// How long a peer's address is waited for when a reverse connection is possible.
const HEAD_START: Duration = Duration::from_millis(500);
