//! The handshake: each side's first frame states its identity, expected peer and versions.

#[cfg(test)]
mod frozen;
mod serial;

use std::io;
use std::time::Duration;

use quorate_core::{BootId, ClusterId, NodeId};
use quorate_transport::error::{Mistrust, Refusal};
use quorate_transport::{Access, Body, NodeIdentity};
use thiserror::Error;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

pub(crate) use self::serial::{Serial, Serials};
use crate::boots::{Met, Standing};
use crate::frame::{Class, FrameReader, FrameWriter, Header, Integrity, Kind, Violation};
use crate::stream::Stream;
use crate::trust::refusal_in;

/// A connection whose handshake is done, and on which this node sends the requests.
pub(crate) struct Dialled {
    pub(crate) stream: Stream,
    pub(crate) reader: FrameReader,
    pub(crate) theirs: Hello,
    pub(crate) standing: Standing,
}

/// A rejection that only the accepting side can determine.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Rejection {
    None,
    /// The credential does not match the claimed identity.
    Distrust,
    /// A later incarnation of the node has connected.
    OldBoot,
    /// The connection limit is reached.
    Full,
    /// A code from a newer version.
    Unknown(u8),
}

impl Rejection {
    const fn to_wire(self) -> u8 {
        match self {
            Self::None => 0,
            Self::Distrust => 1,
            Self::OldBoot => 2,
            Self::Full => 3,
            Self::Unknown(number) => number,
        }
    }

    const fn from_wire(number: u8) -> Self {
        match number {
            0 => Self::None,
            1 => Self::Distrust,
            2 => Self::OldBoot,
            3 => Self::Full,
            number => Self::Unknown(number),
        }
    }

    /// Converts to a refusal, using `mistrust` for authentication failures.
    const fn verdict(self, mistrust: Mistrust) -> Result<(), Refusal> {
        Err(match self {
            Self::None => return Ok(()),
            Self::Distrust => Refusal::Untrusted(mistrust),
            Self::OldBoot => Refusal::OldBoot,
            Self::Full => Refusal::Full,
            Self::Unknown(number) => Refusal::Unknown { number },
        })
    }
}

/// The handshake message. The [wire format](crate::manual::format) gives the layout.
///
/// The accepting side always replies, so both sides evaluate the same two hellos and reach the same verdict.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Hello {
    pub(crate) versions: (u16, u16),
    pub(crate) class: Class,
    pub(crate) identity: NodeIdentity,
    pub(crate) expected: NodeId,
    pub(crate) body_max: u32,
    pub(crate) objection: Rejection,
    pub(crate) continues: bool,
    pub(crate) integrity: Integrity,
    pub(crate) started: u64,
    /// Whether the dialler opens reverse connections when invited on this one.
    pub(crate) is_invitable: bool,
    /// Whether the two sides swap roles after the handshake.
    pub(crate) is_reverse: bool,
    /// Whether the sender accepts connections, and so may be a node that is joining instead of a client.
    pub(crate) has_listener: bool,
    /// Set by the side that will send the requests.
    pub(crate) serial: Serial,
    /// The named ID to which the sender's cluster is changing. It follows the fixed fields.
    pub(crate) adopted: Option<ClusterId>,
}

impl Hello {
    pub(crate) const LEN: usize = 64;

    pub(crate) fn new(identity: NodeIdentity, expected: NodeId, class: Class, body_max: usize) -> Self {
        let body_max = u32::try_from(body_max).unwrap_or(u32::MAX);
        let versions = (VERSION, VERSION);
        let objection = Rejection::None;
        let integrity = Integrity::Checksum;
        Self {
            versions,
            class,
            identity,
            expected,
            body_max,
            objection,
            continues: false,
            integrity,
            started: 0,
            is_invitable: false,
            is_reverse: false,
            has_listener: false,
            serial: Serial::default(),
            adopted: None,
        }
    }

    pub(crate) fn encode(&self) -> [u8; Self::LEN] {
        let mut bytes = [0; Self::LEN];
        bytes[0..8].copy_from_slice(MAGIC);
        bytes[8..10].copy_from_slice(&self.versions.0.to_le_bytes());
        bytes[10..12].copy_from_slice(&self.versions.1.to_le_bytes());
        bytes[12] = self.class as u8;
        bytes[13] = self.objection.to_wire();
        bytes[14] = u8::from(self.continues);
        bytes[15] = u8::from(self.integrity == Integrity::Sealed);
        bytes[16..24].copy_from_slice(&self.identity.cluster.get().to_le_bytes());
        bytes[24..32].copy_from_slice(&self.identity.node.get().to_le_bytes());
        bytes[32..40].copy_from_slice(&self.identity.boot.get().to_le_bytes());
        bytes[40..48].copy_from_slice(&self.expected.get().to_le_bytes());
        bytes[48..52].copy_from_slice(&self.body_max.to_le_bytes());
        bytes[52] =
            u8::from(self.is_invitable) | u8::from(self.is_reverse) << 1 | u8::from(self.has_listener) << 2;
        bytes[53..56].copy_from_slice(&self.serial.to_wire());
        bytes[56..64].copy_from_slice(&self.started.to_le_bytes());
        bytes
    }

    fn encode_with_extensions(&self) -> Vec<u8> {
        self.encode().into_iter().chain(self.adopted.iter().flat_map(|id| id.get().to_le_bytes())).collect()
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Violation> {
        let (bytes, rest) = bytes.split_first_chunk::<{ Self::LEN }>().ok_or(Violation::Hello)?;
        if &bytes[0..8] != MAGIC {
            return Err(Violation::Hello);
        }
        let versions = (u16_at(bytes, 8), u16_at(bytes, 10));
        let class = Class::from_wire(bytes[12].into()).ok_or(Violation::Hello)?;
        let identity = NodeIdentity {
            cluster: ClusterId::new(u64_at(bytes, 16)),
            node: NodeId::new(u64_at(bytes, 24)),
            boot: BootId::new(u64_at(bytes, 32)),
        };
        let body_max = u64_at(bytes, 48) as u32;
        let expected = NodeId::new(u64_at(bytes, 40));
        let objection = Rejection::from_wire(bytes[13]);
        let continues = bytes[14] == 1;
        let integrity = if bytes[15] == 1 { Integrity::Sealed } else { Integrity::Checksum };
        let started = u64_at(bytes, 56);
        let is_invitable = bytes[52] & 1 != 0;
        let is_reverse = bytes[52] & 2 != 0;
        Ok(Self {
            versions,
            class,
            identity,
            expected,
            body_max,
            objection,
            continues,
            integrity,
            started,
            is_invitable,
            is_reverse,
            has_listener: bytes[52] & 4 != 0,
            serial: Serial::from_wire([bytes[53], bytes[54], bytes[55]]),
            adopted: rest
                .first_chunk()
                .map(|id| ClusterId::new(u64::from_le_bytes(*id)))
                .filter(|id| id.is_named()),
        })
    }

    /// The incarnation that this hello announces on connection number `arrival`.
    pub(crate) const fn met(&self, arrival: u64) -> Met {
        let NodeIdentity { node, boot, .. } = self.identity;
        Met { node, boot, started: self.started, arrival }
    }

    /// Whether the dialler only asks which node it has reached. It then names itself as the expected node.
    fn is_inquiry(&self) -> bool {
        self.expected == self.identity.node
    }

    fn name(&self) -> Option<ClusterId> {
        self.adopted.or(Some(self.identity.cluster)).filter(|id| id.is_named())
    }

    /// The checks that both sides run. `theirs` is the remote side's hello.
    fn verdict(dialler: &Self, acceptor: &Self, theirs: &Self) -> Result<(), Refusal> {
        let low = dialler.versions.0.max(acceptor.versions.0);
        let high = dialler.versions.1.min(acceptor.versions.1);
        if low > high {
            return Err(Refusal::Version { min: theirs.versions.0, max: theirs.versions.1 });
        }
        let is_same_cluster = match (dialler.name(), acceptor.name()) {
            (Some(a), Some(b)) => a == b,
            _ => dialler.identity.cluster == acceptor.identity.cluster,
        };
        if !is_same_cluster {
            return Err(Refusal::WrongCluster { theirs: theirs.name().unwrap_or(theirs.identity.cluster) });
        }
        if dialler.identity.node == acceptor.identity.node {
            return Err(Refusal::Itself);
        }
        if dialler.expected != acceptor.identity.node && !dialler.is_inquiry() {
            return Err(Refusal::WrongNode { theirs: theirs.identity.node });
        }
        Ok(())
    }
}

/// Why a handshake failed.
#[derive(Debug, Error)]
pub(crate) enum HandshakeError {
    #[error(transparent)]
    Io(#[from] io::Error),
    #[error(transparent)]
    Violation(#[from] Violation),
    #[error(transparent)]
    Refused(#[from] Refusal),
}

impl HandshakeError {
    /// The reason, if retrying soon is pointless.
    pub(crate) fn refusal(&self) -> Option<Refusal> {
        match self {
            Self::Refused(why) => Some(*why),
            Self::Io(error) => refusal_in(error),
            Self::Violation(_) => None,
        }
    }
}

/// Bounds one step of a connection attempt.
pub(crate) async fn within<T, E: From<io::Error>>(
    limit: Duration,
    step: &str,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, E> {
    tokio::time::timeout(limit, work).await.map_err(|_| {
        let text =
            format!("{step} timed out after {limit:?}; check the address or raise `handshake_timeout`");
        io::Error::new(io::ErrorKind::TimedOut, text)
    })?
}

/// Exchanges hellos as the dialler and returns the acceptor's. After an inquiry, [`dial`] can follow on the
/// stream.
pub(crate) async fn identify(
    stream: &mut Stream,
    reader: &mut FrameReader,
    ours: &Hello,
) -> Result<Hello, HandshakeError> {
    send(stream, ours).await?;
    // An invalid frame means another service, so fast retries are pointless.
    let theirs = receive(stream, reader).await.map_err(|error| match error {
        HandshakeError::Violation(_) => HandshakeError::Refused(Refusal::NotQuorate),
        other => other,
    })?;
    Hello::verdict(ours, &theirs, &theirs)?;
    theirs.objection.verdict(Mistrust::OursRefused)?;
    if !stream.vouches_for(&theirs.identity) {
        return Err(Refusal::Untrusted(Mistrust::WrongName).into());
    }
    Ok(theirs)
}

/// Runs the dialling side of the handshake. `judge` runs after all other checks pass.
pub(crate) async fn dial<T>(
    stream: &mut Stream,
    reader: &mut FrameReader,
    ours: &Hello,
    judge: impl FnOnce(&Hello) -> Result<T, Refusal>,
) -> Result<(Hello, T), HandshakeError> {
    let theirs = identify(stream, reader, ours).await?;
    let judged = judge(&theirs)?;
    establish(stream, reader, &theirs);
    Ok((theirs, judged))
}

/// Runs the accepting side of the handshake, after any inquiry. `object` runs after all other checks pass.
pub(crate) async fn accept(
    stream: &mut Stream,
    reader: &mut FrameReader,
    answer: impl Fn(&Hello) -> Hello,
    mut object: impl FnMut(&mut Hello, Access) -> Rejection,
) -> Result<Hello, HandshakeError> {
    loop {
        let mut theirs = receive(stream, reader).await?;
        let mut ours = answer(&theirs);
        // The reply names the cluster as the dialler does.
        if ours.adopted == Some(theirs.identity.cluster) {
            ours.identity.cluster = theirs.identity.cluster;
        }
        let verdict = Hello::verdict(&theirs, &ours, &theirs);
        // Sent to the dialler, which cannot detect these faults itself.
        if !stream.vouches_for(&theirs.identity) {
            ours.objection = Rejection::Distrust;
        } else if verdict.is_ok() && !theirs.is_inquiry() {
            let access = stream.access_of(&theirs.identity);
            ours.objection = object(&mut theirs, access);
        }
        send(stream, &ours).await?;
        verdict?;
        ours.objection.verdict(Mistrust::WrongName)?;
        if !theirs.is_inquiry() {
            establish(stream, reader, &theirs);
            return Ok(theirs);
        }
    }
}

/// Applies the negotiated settings.
fn establish(stream: &mut Stream, reader: &mut FrameReader, theirs: &Hello) {
    stream.integrity = stream.integrity.agreed(theirs.integrity);
    reader.set_integrity(stream.integrity);
    stream.establish();
}

/// Sends the hello, with the integrity mode that the stream offers.
async fn send(stream: &mut Stream, hello: &Hello) -> io::Result<()> {
    let hello = Hello { integrity: stream.integrity, ..*hello };
    let mut writer = FrameWriter::default();
    writer.push(Header::new(Kind::Hello), &Body::from(hello.encode_with_extensions()));
    std::future::poll_fn(|cx| writer.poll_write(cx, &mut stream.writer)).await?;
    stream.writer.flush().await
}

async fn receive(stream: &mut Stream, reader: &mut FrameReader) -> Result<Hello, HandshakeError> {
    reader.set_body_max(HELLO_MAX);
    loop {
        if let Some(frame) = reader.next()? {
            if frame.header.kind != Kind::Hello {
                return Err(Violation::Unexpected(frame.header.kind).into());
            }
            return Ok(Hello::decode(&frame.body)?);
        }
        if stream.reader.read_buf(reader.room()).await? == 0 {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        // The start of a TLS alert or handshake. As a frame's length, it is above `HELLO_MAX`.
        if let [kind @ (0x15 | 0x16), 0x03, ..] = reader.next_header() {
            if *kind == 0x16 {
                stream.writer.write_all(TLS_ALERT).await?;
            }
            return Err(Refusal::NotQuorate.into());
        }
    }
}

fn u16_at(bytes: &[u8; Hello::LEN], at: usize) -> u16 {
    u16::from_le_bytes([bytes[at], bytes[at + 1]])
}

fn u64_at(bytes: &[u8; Hello::LEN], at: usize) -> u64 {
    (0..8).fold(0, |number, byte| number | u64::from(bytes[at + byte]) << (8 * byte))
}

const MAGIC: &[u8; 8] = b"quorate\0";
/// The fatal alert `protocol_version`, which tells a TLS client that this side does not speak its protocol.
const TLS_ALERT: &[u8] = b"\x15\x03\x03\x00\x02\x02\x46";
/// The version of the wire protocol that this crate speaks.
const VERSION: u16 = 1;
/// The maximum length of a hello in any version.
const HELLO_MAX: usize = 256;

#[cfg(test)]
mod tests;
