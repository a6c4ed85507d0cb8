use std::sync::Arc;

use bytes::Bytes;
use quorate_core::NodeId;

use super::Packet;
use crate::Event;

/// An input of [`Swim`](super::Swim).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Input {
    /// The deadline has passed.
    Timer,
    /// Another node's [`Output::Send`] arrived.
    Message {
        /// The sender.
        from: NodeId,
        /// The message.
        packet: Packet,
    },
    /// Another node's [`Output::Request`] arrived. Each causes one [`Output::Response`], in order.
    Request {
        /// The sender.
        from: NodeId,
        /// The request.
        packet: Packet,
    },
    /// This node's [`Output::Request`] was answered. A request that fails needs no input.
    Response {
        /// The node that answered.
        from: NodeId,
        /// The address that the request went to.
        address: Arc<str>,
        /// The response.
        packet: Packet,
    },
    /// Publishes new metadata. It is ignored if it exceeds [`METADATA_MAX`](crate::METADATA_MAX).
    SetMetadata(Bytes),
    /// Starts a graceful leave, which ends with [`Output::Left`].
    Leave,
    /// Syncs once with whichever node is at this address.
    Join(Arc<str>),
    /// Declares that another node has left. One that is running refutes it.
    Remove(NodeId),
    /// Tells members what this node knows about a node until one acknowledges it. It ends with
    /// [`Output::Confirmed`].
    Confirm {
        /// Any number, to match the output.
        id: u64,
        /// This node, for its metadata, or one that it has removed.
        about: NodeId,
    },
}

/// An output of [`Swim`](super::Swim). Packets may be lost, delayed, duplicated and reordered.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Output {
    /// Send a one-way message.
    #[non_exhaustive]
    Send {
        /// The receiver. Another node at the address must not get the packet.
        to: NodeId,
        /// The receiver's address.
        address: Arc<str>,
        /// The message.
        packet: Packet,
    },
    /// Send a request for a full sync.
    #[non_exhaustive]
    Request {
        /// The receiver, or `None` for a seed, which may be any other node of the cluster.
        to: Option<NodeId>,
        /// The receiver's address.
        address: Arc<str>,
        /// The request.
        packet: Packet,
    },
    /// Answer the oldest unanswered [`Input::Request`], to the process that sent it.
    Response {
        /// The response.
        packet: Packet,
    },
    /// This node's view changed.
    Event(Event),
    /// An [`Input::Confirm`] has ended.
    #[non_exhaustive]
    Confirmed {
        /// The number from the input.
        id: u64,
        /// Whether a member acknowledged it within `leave_timeout`, or there was none to tell.
        acknowledged: bool,
    },
    /// The leave has ended, and the node can be dropped.
    #[non_exhaustive]
    Left {
        /// Whether a member acknowledged the leave, or there was none to tell.
        acknowledged: bool,
    },
}
