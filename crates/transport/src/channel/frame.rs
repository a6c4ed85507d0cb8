//! The channel frame format, version 1. The [design page](crate::manual::design) gives the layout.

use std::time::Duration;

use bytes::{Buf, BufMut, Bytes, BytesMut, TryGetError};
use quorate_core::{BootId, ClusterId, NodeId};
use thiserror::Error;

use crate::{Lane, ProtocolId};

pub(super) struct Frame {
    pub(super) cluster: ClusterId,
    pub(super) from: End,
    /// Has epoch 0 if the sender knows only the node.
    pub(super) to: End,
    /// The total [`Fragment::cost`] that was sent on this connection before this frame.
    pub(super) offset: u64,
    /// The total cost that the sender has received.
    pub(super) ack: u64,
    pub(super) body_max: u32,
    pub(super) content: Content,
}

/// One end of a connection. A node never reuses an epoch within one boot.
#[derive(Clone, Copy, PartialEq, Eq, Default)]
pub(super) struct End {
    pub(super) node: NodeId,
    pub(super) boot: BootId,
    pub(super) epoch: u64,
}

pub(super) enum Content {
    Ping,
    /// Answers a ping or acknowledges data.
    Pong,
    Fragment(Fragment),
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
    #[error(
        "it has format version {0}, not {VERSION}; check what else publishes there, or upgrade this node"
    )]
    Version(u8),
    #[error("it is truncated")]
    Truncated(#[from] TryGetError),
    #[error("its {0} is invalid")]
    Invalid(&'static str),
    #[error("it is for node {node} of cluster {cluster}; check the IDs and the channel's routing")]
    Misdirected { cluster: ClusterId, node: NodeId },
    #[error("its sender, node {0}, is not listed and `peers_max` is reached")]
    PeersFull(NodeId),
}

impl Frame {
    pub(super) fn encode(&self) -> Bytes {
        let (kind, len) = match &self.content {
            Content::Ping => (0, 0),
            Content::Pong => (1, 0),
            Content::Fragment(fragment) => (2, fragment.payload.len()),
        };
        let mut out = BytesMut::with_capacity(HEADER_BYTES_MAX + len);
        out.put_slice(&[VERSION, kind]);
        out.put_u64_le(self.cluster.get());
        for end in [self.from, self.to] {
            out.put_u64_le(end.node.get());
            out.put_u64_le(end.boot.get());
            out.put_u64_le(end.epoch);
        }
        out.put_u64_le(self.offset);
        out.put_u64_le(self.ack);
        out.put_u32_le(self.body_max);
        if let Content::Fragment(Fragment { lane, head, is_last, payload }) = &self.content {
            out.put_slice(&[lane.index() as u8, head.is_some().into(), (*is_last).into()]);
            if let Some(head) = head {
                head.encode(&mut out);
            }
            out.put_slice(payload);
        }
        out.freeze()
    }

    pub(super) fn decode(mut bytes: Bytes) -> Result<Self, FrameError> {
        match bytes.try_get_u8()? {
            VERSION => {}
            other => return Err(FrameError::Version(other)),
        }
        let kind = bytes.try_get_u8()?;
        let cluster = bytes.try_get_u64_le()?.into();
        let (from, to) = (End::decode(&mut bytes)?, End::decode(&mut bytes)?);
        if from.epoch == 0 || from.node == to.node {
            return Err(FrameError::Invalid("sender"));
        }
        let (offset, ack, body_max) =
            (bytes.try_get_u64_le()?, bytes.try_get_u64_le()?, bytes.try_get_u32_le()?);
        let content = match kind {
            0 | 1 if !bytes.is_empty() => return Err(FrameError::Invalid("length")),
            0 => Content::Ping,
            1 => Content::Pong,
            2 => Content::Fragment(Fragment::decode(bytes)?),
            _ => return Err(FrameError::Invalid("kind")),
        };
        Ok(Self { cluster, from, to, offset, ack, body_max, content })
    }
}

impl End {
    fn decode(bytes: &mut Bytes) -> Result<Self, FrameError> {
        let (node, boot) = (bytes.try_get_u64_le()?.into(), bytes.try_get_u64_le()?.into());
        Ok(Self { node, boot, epoch: bytes.try_get_u64_le()? })
    }
}

impl Fragment {
    /// Its share of the flow-control window. It is never zero, so offsets also reveal lost empty messages.
    pub(super) fn cost(&self) -> u64 {
        (HEADER_BYTES_MAX + self.payload.len()) as u64
    }

    fn decode(mut bytes: Bytes) -> Result<Self, FrameError> {
        let lane = Lane::from_index(bytes.try_get_u8()?.into()).ok_or(FrameError::Invalid("lane"))?;
        let (is_first, is_last) = (flag(&mut bytes)?, flag(&mut bytes)?);
        let head = is_first.then(|| Head::decode(&mut bytes)).transpose()?;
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

fn flag(bytes: &mut Bytes) -> Result<bool, FrameError> {
    match bytes.try_get_u8()? {
        flag @ (0 | 1) => Ok(flag == 1),
        _ => Err(FrameError::Invalid("fragment flag")),
    }
}

const VERSION: u8 = 1;
const NO_DEADLINE: u64 = u64::MAX;
/// The frame header, the fragment header and the packet head.
pub(super) const HEADER_BYTES_MAX: usize = 78 + 3 + 27;
