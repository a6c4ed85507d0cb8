//! What the event loop asks of the storage's thread.

use quorate_core::NodeId;
use tokio::sync::oneshot;

use crate::engine::tasks::HealStep;
use crate::engine::{ApplyError, LoadRequest, SnapshotReader, SnapshotTask};
use crate::storage::{SnapshotMeta, Write};
use crate::types::envelope::Envelope;

/// A storage operation.
pub(crate) enum DiskJob {
    /// A write, and the message to send once it is durable.
    Write(Write, Option<Acknowledgement>),
    Load(LoadRequest),
    Snapshot(SnapshotTask),
    Restore(SnapshotMeta, oneshot::Sender<Result<SnapshotReader, ApplyError>>),
    Heal(HealStep),
}

pub(super) type Acknowledgement = Box<(NodeId, Envelope)>;
