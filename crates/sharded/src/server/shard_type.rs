//! What a server needs of the user's [`Shard`] type, apart from its [running replicas](super::range_node).

use std::sync::Arc;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quorate_partition::BoxError;
use quorate_raft::error::StartError;

use super::Shared;
use super::calls::{self, Call};
use super::range_node::RangeNode;
use super::replicas::NewRange;
use super::trial::try_split;
use crate::Shard;
use crate::state::machine::Machine;
use crate::state::range::{Part, Range};

/// A shard type as a value, so that the server has no type parameter and is compiled once.
#[derive(Clone, Copy)]
pub(super) struct ShardType {
    /// [`Shard::APPLICATION_VERSION`].
    pub(super) version: u32,
    pub(super) start: fn(NewRange) -> BoxFuture<'static, Result<RangeNode, StartError>>,
    /// [`calls::answer`].
    pub(super) answer: fn(Arc<Shared>, Call) -> BoxFuture<'static, Result<Bytes, BoxError>>,
    /// [`try_split`].
    pub(super) try_split: TrySplit,
    /// [`Part::starting_at`].
    pub(super) part_starting_at: fn(Part, Bytes) -> Result<Part, String>,
    /// Checks that a range with this application version can restore the part.
    pub(super) check_part: fn(&Part, u32) -> Result<(), String>,
}

type TrySplit = fn(&[u8], Option<&[u8]>) -> Result<bool, String>;

impl ShardType {
    pub(super) fn of<S: Shard>() -> Self {
        Self {
            version: S::APPLICATION_VERSION,
            start: start::<S>,
            answer: calls::answer::<S>,
            try_split: try_split::<S>,
            part_starting_at: Part::starting_at::<S>,
            check_part: |part, version| part.rehearse::<S>(version, true).map(drop),
        }
    }
}

fn start<S: Shard>(new: NewRange) -> BoxFuture<'static, Result<RangeNode, StartError>> {
    let NewRange { launch, keys, version, mut observer } = new;
    let mut range = Range::<S>::default();
    range.keys = keys;
    let mut machine = Machine::new(range, move |range| {
        observer.observe(range.epoch, range.keys.as_ref(), range.awaits_restore());
    });
    machine.version = version;
    Box::pin(async move {
        let node: RangeNode = Arc::new(launch.start(machine).await?);
        Ok(node)
    })
}
