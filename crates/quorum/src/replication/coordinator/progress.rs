//! What an [update](super::update) and a [last-writer-wins write](super::write_order) keep between their
//! rounds.

use bytes::Bytes;
use quorate_clocks::hybrid::HybridStamp;
use quorate_core::{NodeId, StoreId};

use crate::replication::replica::Ticket;
use crate::types::operation::Done;

/// How far an update has come.
#[derive(Clone, Debug, Default)]
pub(super) struct Updating {
    /// The tickets that have not been used. Once the level is met, they are in the order of preference.
    pub(super) tickets: Vec<(NodeId, Ticket)>,
    pub(super) applier: Option<Applier>,
    pub(super) unconfirmed: Option<Box<Unconfirmed>>,
}

/// An update that has met its level, and that a read must confirm.
#[derive(Clone, Debug)]
pub(super) struct Unconfirmed {
    pub(super) record: Bytes,
    pub(super) done: Done,
}

/// The replica that was asked to apply the update.
#[derive(Clone, Debug)]
pub(super) struct Applier {
    pub(super) node: NodeId,
    /// Its entry in the roster at that time.
    pub(super) store: Option<(u32, StoreId)>,
}

/// What a last-writer-wins write knows about the timestamps of its key.
#[derive(Clone, Debug, Default)]
pub(super) struct WriteOrder {
    /// The timestamp that the write's next one must exceed.
    pub(super) highest: HybridStamp,
    /// Whether enough replicas have answered that `highest` covers each write that was acknowledged before
    /// this one began.
    pub(super) is_complete: bool,
    /// The replicas that have answered the current round with a later timestamp, instead of acknowledging.
    pub(super) superseded_at: Vec<NodeId>,
}
