//! What a node knows about the sender of a control message.

use quorate_core::{NodeId, StoreId};

use crate::types::entry::Term;
use crate::types::envelope::Header;

pub(super) struct Sender {
    pub(super) node: NodeId,
    pub(super) term: Term,
    pub(super) store: StoreId,
    pub(super) header: Header,
    /// Whether its log belongs to this node's cluster.
    pub(super) shares_origin: bool,
}
