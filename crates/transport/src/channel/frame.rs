//! The channel frame format, versions 1 and 2. The [design page](crate::manual::design) gives the layout.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut, TryGetError};
use quorate_core::{BootId, ClusterId, NodeId};
use thiserror::Error;

use crate::{Access, Lane, ProtocolId};

/// A frame without fragments is a heartbeat or an acknowledgement.
pub(super) struct Frame {
    pub(super) header: Header,
    pub(super) fragments: Vec<Fragment>,
}

pub(super) struct Header {
    pub(super) cluster: ClusterId,
    pub(super) from: End,
    /// Has epoch 0 if the sender knows only the node.
    pub(super) to: End,
    /// The total [`Fragment::cost`] that was sent on this connection before this frame.
    pub(super) offset: u64,
    /// The total cost that the sender has received.
    pub(super) ack: u64,
    pub(super) body_max: u32,
    /// Whether the sender asks for an answer, which any frame gives.
    pub(super) is_ping: bool,
    /// Whether the frame is padding, with which its sender tests the channel's size limit. It shares no frames
    /// until it has a confirmation. This node only receives probes.
    pub(super) is_probe: bool,
    /// Whether the frame confirms that a probe has arrived whole. It then has no fragments, and is no ping.
    pub(super) confirms_probe: bool,
}

/// One end of a connection. A node never reuses an epoch within one boot.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct End {
    pub(super) node: NodeId,
    pub(super) boot: BootId,
    pub(super) epoch: u64,
}

pub(super) struct Fragment {
    pub(super) lane: Lane,
    /// Present in the first fragment of a packet.
    pub(super) head: Option<Head>,
    pub(super) is_last: bool,
    pub(super) payload: Bytes,
}

/// What a packet is. The fields that its kind does not use are zero.
#[derive(Clone, Copy)]
pub(super) struct Head {
    pub(super) kind: Kind,
    pub(super) call: u64,
    pub(super) protocol: ProtocolId,
    pub(super) channel: u64,
    pub(super) deadline: Option<Duration>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Message = 0,
    Request = 1,
    Response = 2,
    /// The body is a status code and its text.
    Status = 3,
    Cancel = 4,
}

/// Why a frame was dropped.
#[derive(Debug, Error)]
pub(super) enum FrameError {
    #[error("it has the unknown format version {0}; check what else publishes there, or upgrade this node")]
    Version(u8),
    #[error(
        "its sender uses `ChannelTransport::start_at`, but this node routes by node ID; use one way on all"
    )]
    Envelope,
    #[error(
        "it has no return address, and begins with byte {0}; start all nodes with `ChannelTransport::start_at`"
    )]
    NoEnvelope(u8),
    #[error("it is truncated")]
    Truncated(#[from] TryGetError),
    #[error("its {0} is invalid")]
    Invalid(&'static str),
    #[error("it is for node {node} of cluster {cluster}; check the IDs and the channel's routing")]
    Misdirected { cluster: ClusterId, node: NodeId },
    #[error("its sender, node {0}, is not listed and `peers_max` is reached")]
    PeersFull(NodeId),
    #[error(
        "its sender has `{sender}` access, but its ID {node} belongs to a peer with `{owner}`; give each client an ID \
         of its own, and do not list it as a peer"
    )]
    IdTaken { node: NodeId, sender: Access, owner: Access },
    #[error("too many nodes are dialling this one; its sender will ask again")]
    InquiriesFull,
}

impl Frame {
    /// Uses version 1 if the frame fits it: a heartbeat, or one fragment that is no ping.
    pub(super) fn encode(&self) -> Bytes {
        let len: usize = self.fragments.iter().map(|it| BATCHED_BYTES_MAX + it.payload.len()).sum();
        let mut out = BytesMut::with_capacity(HEADER_BYTES + len);
        let heartbeat = if self.header.is_ping { PING } else { PONG };
        match &self.fragments[..] {
            [] if self.header.confirms_probe => {
                self.header.encode(VERSION_BATCH, PROBE_CONFIRMATION, &mut out)
            }
            [] => self.header.encode(VERSION_SINGLE, heartbeat, &mut out),
            [fragment] if !self.header.is_ping => {
                self.header.encode(VERSION_SINGLE, FRAGMENT, &mut out);
                fragment.encode(&mut out);
            }
            fragments => {
                self.header.encode(VERSION_BATCH, heartbeat, &mut out);
                for fragment in fragments {
                    out.put_u32_le(fragment.encoded_len() as u32);
                    fragment.encode(&mut out);
                }
            }
        }
        out.freeze()
    }

    pub(super) fn decode(mut bytes: Bytes) -> Result<Self, FrameError> {
        let received_bytes = bytes.len();
        let version = match bytes.try_get_u8()? {
            known @ (VERSION_SINGLE | VERSION_BATCH) => known,
            VERSION_ENVELOPE => return Err(FrameError::Envelope),
            other => return Err(FrameError::Version(other)),
        };
        let kind = bytes.try_get_u8()?;
        let mut header = Header::decode(kind, &mut bytes)?;
        let mut fragments = Vec::new();
        match (version, kind) {
            (VERSION_SINGLE, PING | PONG) if bytes.is_empty() => {}
            (VERSION_SINGLE, PING | PONG) => return Err(FrameError::Invalid("length")),
            (VERSION_SINGLE, FRAGMENT) => fragments.push(Fragment::decode(bytes)?),
            (VERSION_BATCH, PING | PONG) => {
                while !bytes.is_empty() {
                    let len = bytes.try_get_u32_le()?;
                    fragments.push(Fragment::decode(take_bytes(&mut bytes, len as usize)?)?);
                }
            }
            (VERSION_BATCH, PROBE_REQUEST) => {
                let frame_bytes = bytes.try_get_u32_le()? as usize;
                if frame_bytes != received_bytes {
                    return Err(FrameError::Invalid("length"));
                }
                header.is_probe = true;
            }
            _ => return Err(FrameError::Invalid("kind")),
        }
        Ok(Self { header, fragments })
    }
}

impl Header {
    fn encode(&self, version: u8, kind: u8, out: &mut BytesMut) {
        out.put_slice(&[version, kind]);
        out.put_u64_le(self.cluster.get());
        for end in [self.from, self.to] {
            out.put_u64_le(end.node.get());
            out.put_u64_le(end.boot.get());
            out.put_u64_le(end.epoch);
        }
        out.put_u64_le(self.offset);
        out.put_u64_le(self.ack);
        out.put_u32_le(self.body_max);
    }

    fn decode(kind: u8, bytes: &mut Bytes) -> Result<Self, FrameError> {
        let header = Self {
            cluster: bytes.try_get_u64_le()?.into(),
            from: End::decode(bytes)?,
            to: End::decode(bytes)?,
            offset: bytes.try_get_u64_le()?,
            ack: bytes.try_get_u64_le()?,
            body_max: bytes.try_get_u32_le()?,
            is_ping: kind == PING,
            is_probe: false,
            confirms_probe: false,
        };
        if header.from.epoch == 0 || header.from.node == header.to.node {
            return Err(FrameError::Invalid("sender"));
        }
        Ok(header)
    }
}

impl End {
    fn decode(bytes: &mut Bytes) -> Result<Self, FrameError> {
        Ok(Self {
            node: bytes.try_get_u64_le()?.into(),
            boot: bytes.try_get_u64_le()?.into(),
            epoch: bytes.try_get_u64_le()?,
        })
    }
}

impl Fragment {
    /// The first message of a connection, whose body is the highest version that the sender reads.
    pub(super) fn greeting() -> Self {
        let head = Head { protocol: GREETING, ..Head::of_call(Kind::Message, 0) };
        let payload = Bytes::from_static(&[VERSION_BATCH]);
        Self { lane: Lane::Control, head: Some(head), is_last: true, payload }
    }

    pub(super) fn is_greeting(&self) -> bool {
        self.head.is_some_and(|head| head.kind == Kind::Message && head.protocol == GREETING)
    }

    /// Its share of the flow-control window. It is never zero, so offsets also reveal lost empty messages.
    pub(super) fn cost(&self) -> u64 {
        (HEADER_BYTES + SINGLE_BYTES_MAX + self.payload.len()) as u64
    }

    fn encoded_len(&self) -> usize {
        let head = if self.head.is_some() { HEAD_BYTES } else { 0 };
        FLAG_BYTES + head + self.payload.len()
    }

    fn encode(&self, out: &mut BytesMut) {
        out.put_slice(&[self.lane.index() as u8, self.head.is_some().into(), self.is_last.into()]);
        if let Some(head) = &self.head {
            head.encode(out);
        }
        out.put_slice(&self.payload);
    }

    fn decode(mut bytes: Bytes) -> Result<Self, FrameError> {
        let lane = Lane::from_index(bytes.try_get_u8()?.into()).ok_or(FrameError::Invalid("lane"))?;
        let is_first = flag(&mut bytes)?;
        let is_last = flag(&mut bytes)?;
        let head = if is_first { Some(Head::decode(&mut bytes)?) } else { None };
        Ok(Self { lane, head, is_last, payload: bytes })
    }
}

impl Head {
    pub(super) const fn of_call(kind: Kind, call: u64) -> Self {
        Self { kind, call, protocol: ProtocolId::new(0), channel: 0, deadline: None }
    }

    fn encode(&self, out: &mut BytesMut) {
        out.put_u8(self.kind as u8);
        out.put_u64_le(self.call);
        out.put_u16_le(self.protocol.get());
        out.put_u64_le(self.channel);
        let micros = self.deadline.and_then(|deadline| deadline.as_micros().try_into().ok());
        out.put_u64_le(micros.unwrap_or(NO_DEADLINE));
    }

    fn decode(bytes: &mut Bytes) -> Result<Self, FrameError> {
        let kinds = [Kind::Message, Kind::Request, Kind::Response, Kind::Status, Kind::Cancel];
        Ok(Self {
            kind: *kinds.get(usize::from(bytes.try_get_u8()?)).ok_or(FrameError::Invalid("packet kind"))?,
            call: bytes.try_get_u64_le()?,
            protocol: ProtocolId::new(bytes.try_get_u16_le()?),
            channel: bytes.try_get_u64_le()?,
            deadline: Some(bytes.try_get_u64_le()?)
                .filter(|micros| *micros != NO_DEADLINE)
                .map(Duration::from_micros),
        })
    }
}

pub(super) fn take_bytes(bytes: &mut Bytes, len: usize) -> Result<Bytes, FrameError> {
    if len > bytes.len() {
        return Err(TryGetError { requested: len, available: bytes.len() }.into());
    }
    Ok(bytes.split_to(len))
}

fn flag(bytes: &mut Bytes) -> Result<bool, FrameError> {
    match bytes.try_get_u8()? {
        flag @ (0 | 1) => Ok(flag == 1),
        _ => Err(FrameError::Invalid("fragment flag")),
    }
}

/// A frame with at most one fragment.
const VERSION_SINGLE: u8 = 1;
/// A frame with any number of fragments.
const VERSION_BATCH: u8 = 2;
/// Version 1 of the envelope. The top bit distinguishes it from a bare frame.
pub(super) const VERSION_ENVELOPE: u8 = 0x81;
const PING: u8 = 0;
const PONG: u8 = 1;
const FRAGMENT: u8 = 2;
const PROBE_REQUEST: u8 = 3;
const PROBE_CONFIRMATION: u8 = 4;
pub(super) const GREETING: ProtocolId = ProtocolId::new(0x00ff);
const NO_DEADLINE: u64 = u64::MAX;

pub(super) const HEADER_BYTES: usize = 78;
const FLAG_BYTES: usize = 3;
const HEAD_BYTES: usize = 27;
/// What a fragment needs besides its payload, in version 1.
const SINGLE_BYTES_MAX: usize = FLAG_BYTES + HEAD_BYTES;
/// The same in version 2, which adds the fragment's length.
pub(super) const BATCHED_BYTES_MAX: usize = 4 + SINGLE_BYTES_MAX;
