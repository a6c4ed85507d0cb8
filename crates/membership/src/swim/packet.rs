//! The wire format, which the [design](crate::manual::design) describes.

use std::sync::Arc;

use bytes::Bytes;
use quorate_core::internal::write_varint;
use quorate_core::{NodeId, wire};

use crate::config::is_address;
use crate::{METADATA_MAX, Member};

/// A protocol message between two nodes.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Packet {
    pub(super) kind: Kind,
    pub(super) updates: Vec<Update>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Kind {
    /// The version and address are the sender's, so that a node that does not know it can answer.
    Ping {
        sequence: u64,
        version: Version,
        address: Arc<str>,
    },
    PingRequest {
        sequence: u64,
        target: NodeId,
    },
    Ack {
        sequence: u64,
    },
    Nack {
        sequence: u64,
    },
    Gossip,
    SyncRequest {
        digest: Box<Digest>,
    },
    /// `buckets` has a bit for each bucket whose digests differed.
    SyncResponse {
        buckets: u32,
    },
}

/// A hash of the live members in each bucket.
pub(super) type Digest = [u32; u32::BITS as usize];

/// A claim about one version of a node.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Update {
    pub(super) node: NodeId,
    pub(super) version: Version,
    pub(super) claim: Claim,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Claim {
    Alive(Member),
    /// The accuser is the node whose own probe failed, if that is known.
    Suspect {
        accuser: Option<NodeId>,
    },
    Dead,
    Left,
}

/// Orders the claims about a node. Only that node creates versions, and none depends on a clock.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(super) struct Version {
    /// Raised to supersede another process with the same node ID.
    pub(super) generation: u64,
    /// Random for each process.
    pub(super) process: u32,
    /// SWIM's incarnation number, raised to refute a suspicion or to publish a change.
    pub(super) incarnation: u64,
}

/// Why bytes are not a [`Packet`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DecodeError {
    /// The packet has this length, which exceeds [`Packet::LEN_MAX`].
    #[error("membership packet of {0} bytes exceeds the limit of {max}", max = Packet::LEN_MAX)]
    TooLarge(usize),
    /// The packet has this unknown format version.
    #[error(
        "membership packet has format version {0}, but this node reads only {FORMAT}; upgrade the older node"
    )]
    Version(u8),
    /// The packet is truncated or has an invalid field.
    #[error("malformed membership packet: {0}")]
    Malformed(wire::Error),
}

impl From<wire::Error> for DecodeError {
    fn from(error: wire::Error) -> Self {
        Self::Malformed(error)
    }
}

type Reader<'a> = wire::Reader<&'a [u8], DecodeError>;

impl Packet {
    /// The size limit of an encoded packet: 1 MiB. Only a full sync exceeds 2 KiB.
    pub const LEN_MAX: usize = quorate_transport::backend::BODY_MAX_LEAST;

    /// Encodes the packet.
    pub fn encode(&self) -> Bytes {
        let mut out = Vec::with_capacity(64);
        out.put(&[FORMAT]);
        self.kind.write(&mut out);
        out.varint(self.updates.len() as u64);
        self.updates.iter().for_each(|update| update.write(&mut out));
        out.into()
    }

    /// Decodes a packet from untrusted bytes.
    ///
    /// # Errors
    ///
    /// A [`DecodeError`] if any part is invalid or over its limit.
    pub fn decode(bytes: &[u8]) -> Result<Self, DecodeError> {
        if bytes.len() > Self::LEN_MAX {
            return Err(DecodeError::TooLarge(bytes.len()));
        }
        let mut reader = Reader::new(bytes);
        let kind = match reader.u8()? {
            FORMAT => Kind::read(&mut reader)?,
            other => return Err(DecodeError::Version(other)),
        };
        let updates = (0..reader.varint()?).map(|_| Update::read(&mut reader)).collect::<Result<_, _>>()?;
        reader.finish()?;
        Ok(Self { kind, updates })
    }

    /// Builds a packet from as many updates as fit in [`LEN_MAX`](Self::LEN_MAX).
    pub(super) fn truncated(kind: Kind, updates: impl IntoIterator<Item = Update>) -> Self {
        let mut len = HEADER_MAX;
        let fits = |update: &Update| {
            len += update.encoded_len();
            len <= Self::LEN_MAX
        };
        Self { kind, updates: updates.into_iter().take_while(fits).collect() }
    }
}

impl Kind {
    fn write(&self, out: &mut impl Sink) {
        match self {
            Self::Ping { sequence, version, address } => {
                out.put(&[0]).varint(*sequence).version(*version).sized(address.as_bytes())
            }
            Self::PingRequest { sequence, target } => out.put(&[1]).varint(*sequence).varint(target.get()),
            Self::Ack { sequence } => out.put(&[2]).varint(*sequence),
            Self::Nack { sequence } => out.put(&[3]).varint(*sequence),
            Self::Gossip => out.put(&[4]),
            Self::SyncRequest { digest } => out.put(&[5]).put(digest.map(u32::to_le_bytes).as_flattened()),
            Self::SyncResponse { buckets } => out.put(&[6]).put(&buckets.to_le_bytes()),
        };
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        Ok(match reader.u8()? {
            0 => Self::Ping {
                sequence: reader.varint()?,
                version: read_version(reader)?,
                address: read_address(reader)?,
            },
            1 => Self::PingRequest { sequence: reader.varint()?, target: reader.varint()?.into() },
            2 => Self::Ack { sequence: reader.varint()? },
            3 => Self::Nack { sequence: reader.varint()? },
            4 => Self::Gossip,
            5 => {
                let mut digest = Box::<Digest>::default();
                for hash in digest.iter_mut() {
                    *hash = reader.u32()?;
                }
                Self::SyncRequest { digest }
            }
            6 => Self::SyncResponse { buckets: reader.u32()? },
            _ => return Err(wire::Error::Field("kind").into()),
        })
    }
}

impl Update {
    pub(super) fn is_live(&self) -> bool {
        matches!(self.claim, Claim::Alive(_) | Claim::Suspect { .. })
    }

    pub(super) fn encoded_len(&self) -> usize {
        let mut len = 0;
        self.write(&mut len);
        len
    }

    fn write(&self, out: &mut impl Sink) {
        out.varint(self.node.get()).version(self.version);
        match &self.claim {
            Claim::Alive(member) => out.put(&[0]).sized(member.address.as_bytes()).sized(&member.encoded),
            Claim::Suspect { accuser: None } => out.put(&[1]),
            Claim::Suspect { accuser: Some(accuser) } => out.put(&[2]).varint(accuser.get()),
            Claim::Dead => out.put(&[3]),
            Claim::Left => out.put(&[4]),
        };
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, DecodeError> {
        let node = NodeId::new(reader.varint()?);
        let version = read_version(reader)?;
        let claim = match reader.u8()? {
            0 => Claim::Alive(Member::new(
                node,
                read_address(reader)?,
                Bytes::copy_from_slice(read_sized(reader, "metadata", METADATA_MAX)?),
            )),
            1 => Claim::Suspect { accuser: None },
            2 => Claim::Suspect { accuser: Some(reader.varint()?.into()) },
            3 => Claim::Dead,
            4 => Claim::Left,
            _ => return Err(wire::Error::Field("claim").into()),
        };
        Ok(Self { node, version, claim })
    }
}

fn read_version(reader: &mut Reader<'_>) -> Result<Version, DecodeError> {
    Ok(Version { generation: reader.varint()?, process: reader.u32()?, incarnation: reader.varint()? })
}

fn read_address(reader: &mut Reader<'_>) -> Result<Arc<str>, DecodeError> {
    let text = std::str::from_utf8(read_sized(reader, "address", usize::MAX)?).ok();
    Ok(text.filter(|text| is_address(text)).ok_or(wire::Error::Field("address"))?.into())
}

fn read_sized<'a>(reader: &mut Reader<'a>, field: &'static str, max: usize) -> Result<&'a [u8], DecodeError> {
    let len = usize::try_from(reader.varint()?).ok().filter(|len| *len <= max);
    reader.bytes(len.ok_or(wire::Error::Field(field))?)
}

/// Takes encoded bytes. A `usize` only counts them.
trait Sink {
    fn put(&mut self, bytes: &[u8]) -> &mut Self;

    fn varint(&mut self, value: u64) -> &mut Self {
        write_varint(value, |byte| {
            self.put(&[byte]);
        });
        self
    }

    fn sized(&mut self, bytes: &[u8]) -> &mut Self {
        self.varint(bytes.len() as u64).put(bytes)
    }

    fn version(&mut self, version: Version) -> &mut Self {
        self.varint(version.generation).put(&version.process.to_le_bytes()).varint(version.incarnation)
    }
}

impl Sink for Vec<u8> {
    fn put(&mut self, bytes: &[u8]) -> &mut Self {
        self.extend_from_slice(bytes);
        self
    }
}

impl Sink for usize {
    fn put(&mut self, bytes: &[u8]) -> &mut Self {
        *self += bytes.len();
        self
    }
}

const FORMAT: u8 = 1;
/// An upper bound on the bytes before a packet's first update.
const HEADER_MAX: usize = 320;
