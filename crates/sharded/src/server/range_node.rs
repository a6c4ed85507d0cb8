//! A range's Raft node, with the user's [`Shard`] type erased.
//!
//! Code that names that type is compiled again in the user's crate. So the rest of the server sees only these
//! traits.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quorate_core::NodeId;
use quorate_driver::handle::{Handle, Publisher, Replicated, Unhealthy, UnsafeToStop};
use quorate_operator::report::ReplicaReport;
use quorate_partition::{BoxError, PartitionId};
use quorate_raft::error::AdminError;
use quorate_raft::members::{Change, Members};
use quorate_raft::recovery::Founding;
use quorate_raft::status::{Status as RaftStatus, StopReason};
use quorate_raft::storage::EntryId;
use quorate_raft::{Node, ProposeError, ReadError, StateMachine};

use super::launcher;
use crate::protocol::Acted;
use crate::state::machine::{Entry, Machine};
use crate::state::metadata::recovery::Assumption;
use crate::state::range::{Applied, Command, Handover, Page, Part, Range, RestoreStep};
use crate::types::codec::encode;
use crate::{Event, Shard, Status};

pub(super) type RangeNode = Arc<dyn AnyNode>;

pub(super) type TypedNode<S> = Node<Machine<Range<S>>>;

/// A [`TypedNode`] of any shard type. The methods without a comment are those of [`Node`].
pub(super) trait AnyNode: Send + Sync {
    fn status(&self) -> RaftStatus;
    fn health(&self) -> Result<(), Unhealthy>;
    fn members(&self) -> BoxFuture<'_, Result<Members, AdminError>>;
    fn local_members(&self) -> BoxFuture<'_, Result<Members, AdminError>>;
    fn change_members(&self, change: Change) -> BoxFuture<'_, Result<Members, AdminError>>;
    fn transfer_leadership(&self, to: NodeId) -> BoxFuture<'_, Result<(), AdminError>>;
    fn snapshot(&self) -> BoxFuture<'_, Result<EntryId, AdminError>>;
    fn report(&self) -> BoxFuture<'_, Result<ReplicaReport, AdminError>>;
    fn keep_replica(&self) -> BoxFuture<'_, Result<Members, AdminError>>;
    fn reserve_stop(&self, time: Duration) -> BoxFuture<'_, Result<(), UnsafeToStop>>;
    fn shutdown(&self) -> BoxFuture<'_, StopReason>;

    /// See [`commit_version`].
    fn ensure_version(&self, version: u32) -> BoxFuture<'_, Result<Acted, BoxError>>;

    /// See [`launcher::watch`].
    fn forward_events(
        &self,
        range: PartitionId,
        publisher: Publisher<Status, Event>,
    ) -> BoxFuture<'static, StopReason>;

    /// Proposes one of the service's own commands.
    fn control(&self, control: Control) -> BoxFuture<'_, Result<Applied, ProposeError>>;

    /// Reads for the service itself. Unlike a user's query, it also works in a dispute.
    fn inspect(
        &self,
        freshness: Freshness,
        read: Read,
    ) -> BoxFuture<'_, Result<Box<dyn Any + Send>, ReadError>>;

    fn as_any(&self) -> &dyn Any;
}

/// A [`Range`] of any shard type. The methods without a comment are those of `Range`.
pub(super) trait AnyRange {
    fn awaits_restore(&self) -> bool;
    fn imported(&self, digest: u64) -> usize;
    fn imported_part(&self, digest: u64) -> Result<Part, String>;
    fn part(&self, key: &[u8]) -> Option<Result<Part, String>>;
    fn export(&self, epoch: u64, offset: usize, bytes_max: usize) -> Option<Page>;
    fn salvage(&self, start: &Bytes, offset: usize, bytes_max: usize) -> Option<Page>;
    fn founding(&self, group: u64) -> Option<Founding>;

    /// Whether the range serves the key.
    fn serves(&self, key: &[u8]) -> bool;

    /// [`Shard::bytes`].
    fn bytes(&self) -> u64;

    /// [`Shard::sizes`], with each key cut to its `prefix`.
    fn sizes<'a>(&'a self, prefix: &'a Prefix) -> Box<dyn Iterator<Item = (Vec<u8>, u64)> + 'a>;

    /// Encodes the user's state.
    fn encode_state(&self) -> Result<Bytes, String>;
}

/// A [`Command`] that holds none of the user's.
pub(super) enum Control {
    Handover(u64, Handover),
    Assume(Assumption),
    Restore(RestoreStep),
}

pub(super) enum Freshness {
    Linearizable,
    Local,
}

type Read = Box<dyn FnOnce(&dyn AnyRange) -> Box<dyn Any + Send> + Send>;
type Prefix = dyn Fn(&[u8]) -> &[u8];

impl dyn AnyNode {
    /// A linearizable read.
    pub(super) async fn read<R: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn AnyRange) -> R + Send + 'static,
    ) -> Result<R, ReadError> {
        let result = self.inspect(Freshness::Linearizable, erase(read)).await?;
        Ok(unerase(result))
    }

    /// [`Node::inspect`].
    pub(super) async fn local<R: Send + 'static>(
        &self,
        read: impl FnOnce(&dyn AnyRange) -> R + Send + 'static,
    ) -> Result<R, ReadError> {
        let result = self.inspect(Freshness::Local, erase(read)).await?;
        Ok(unerase(result))
    }

    /// The node with its type, so that a client's call needs no boxed future.
    pub(super) fn typed<S: Shard>(&self) -> &TypedNode<S> {
        self.as_any().downcast_ref().expect("all replicas of a server have its shard type")
    }
}

impl<S: Shard> AnyNode for TypedNode<S> {
    fn status(&self) -> RaftStatus {
        Node::status(self)
    }

    fn health(&self) -> Result<(), Unhealthy> {
        Handle::health(self)
    }

    fn members(&self) -> BoxFuture<'_, Result<Members, AdminError>> {
        Box::pin(Node::members(self))
    }

    fn local_members(&self) -> BoxFuture<'_, Result<Members, AdminError>> {
        Box::pin(Node::local_members(self))
    }

    fn change_members(&self, change: Change) -> BoxFuture<'_, Result<Members, AdminError>> {
        Box::pin(Node::change_members(self, change))
    }

    fn transfer_leadership(&self, to: NodeId) -> BoxFuture<'_, Result<(), AdminError>> {
        Box::pin(Node::transfer_leadership(self, to))
    }

    fn snapshot(&self) -> BoxFuture<'_, Result<EntryId, AdminError>> {
        Box::pin(Node::snapshot(self))
    }

    fn report(&self) -> BoxFuture<'_, Result<ReplicaReport, AdminError>> {
        Box::pin(quorate_operator::group::report(self))
    }

    fn reserve_stop(&self, time: Duration) -> BoxFuture<'_, Result<(), UnsafeToStop>> {
        Box::pin(Replicated::reserve_stop(self, time))
    }

    fn keep_replica(&self) -> BoxFuture<'_, Result<Members, AdminError>> {
        Box::pin(Node::keep_replica(self))
    }

    fn shutdown(&self) -> BoxFuture<'_, StopReason> {
        Box::pin(Node::shutdown(self))
    }

    fn ensure_version(&self, version: u32) -> BoxFuture<'_, Result<Acted, BoxError>> {
        Box::pin(commit_version(self, version))
    }

    fn forward_events(
        &self,
        range: PartitionId,
        publisher: Publisher<Status, Event>,
    ) -> BoxFuture<'static, StopReason> {
        Box::pin(launcher::watch(self.clone(), Some(range), publisher))
    }

    fn control(&self, control: Control) -> BoxFuture<'_, Result<Applied, ProposeError>> {
        let command = match control {
            Control::Handover(epoch, handover) => Command::Handover(epoch, handover),
            Control::Assume(assumption) => Command::Assume(assumption),
            Control::Restore(step) => Command::Restore(step),
        };
        Box::pin(self.propose(Entry::<Range<S>>::new(command)))
    }

    fn inspect(
        &self,
        freshness: Freshness,
        read: Read,
    ) -> BoxFuture<'_, Result<Box<dyn Any + Send>, ReadError>> {
        let read = move |machine: &Machine<Range<S>>| read(&**machine);
        match freshness {
            Freshness::Linearizable => Box::pin(async move {
                self.read_barrier().await?;
                Node::inspect(self, read).await
            }),
            Freshness::Local => Box::pin(Node::inspect(self, read)),
        }
    }

    fn as_any(&self) -> &dyn Any {
        self
    }
}

impl<S: Shard> AnyRange for Range<S> {
    fn awaits_restore(&self) -> bool {
        Range::awaits_restore(self)
    }

    fn imported(&self, digest: u64) -> usize {
        Range::imported(self, digest)
    }

    fn imported_part(&self, digest: u64) -> Result<Part, String> {
        Range::imported_part(self, digest)
    }

    fn part(&self, key: &[u8]) -> Option<Result<Part, String>> {
        Range::part(self, key)
    }

    fn export(&self, epoch: u64, offset: usize, bytes_max: usize) -> Option<Page> {
        Range::export(self, epoch, offset, bytes_max)
    }

    fn salvage(&self, start: &Bytes, offset: usize, bytes_max: usize) -> Option<Page> {
        Range::salvage(self, start, offset, bytes_max)
    }

    fn founding(&self, group: u64) -> Option<Founding> {
        Range::founding(self, group)
    }

    fn serves(&self, key: &[u8]) -> bool {
        self.keys_around(key).is_some()
    }

    fn bytes(&self) -> u64 {
        self.contents.state.bytes()
    }

    fn sizes<'a>(&'a self, prefix: &'a Prefix) -> Box<dyn Iterator<Item = (Vec<u8>, u64)> + 'a> {
        let sizes = self.contents.state.sizes();
        Box::new(sizes.map(move |(key, bytes)| (prefix(key.as_ref()).to_vec(), bytes)))
    }

    fn encode_state(&self) -> Result<Bytes, String> {
        encode(&self.contents.state)
    }
}

fn erase<R: Send + 'static>(read: impl FnOnce(&dyn AnyRange) -> R + Send + 'static) -> Read {
    Box::new(move |range| Box::new(read(range)))
}

fn unerase<R: 'static>(result: Box<dyn Any + Send>) -> R {
    *result.downcast().expect("a read returns what its closure has returned")
}

pub(super) async fn commit_version(node: &Node<impl StateMachine>, version: u32) -> Result<Acted, BoxError> {
    if node.status().application_version >= version {
        return Ok(Acted::Done);
    }
    match node.commit_version(version).await {
        Ok(()) => Ok(Acted::Done),
        Err(error @ AdminError::VersionNotDeclared { .. }) => Ok(Acted::Refused(error.to_string())),
        Err(error) => Err(error.into()),
    }
}
