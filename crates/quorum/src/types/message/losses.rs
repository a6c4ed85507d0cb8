//! The data losses that an operator has accepted, as they are sent and stored.

use bytes::{BufMut, BytesMut};
use quorate_core::NodeId;
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;

use crate::types::fields::{put_list, put_nodes, read_nodes};
use crate::types::roster::{Roster, put_roster, read_roster};

/// The latest loss that was accepted on each node.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Losses(pub(crate) Vec<Loss>);

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Loss {
    /// The node on which the operator accepted the loss.
    pub(crate) by: NodeId,
    /// The view epoch at that time.
    pub(crate) epoch: u64,
    /// The roster at that time.
    pub(crate) stores: Roster,
    /// The nodes that need not be waited for.
    pub(crate) forsaken: Vec<NodeId>,
}

impl Losses {
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        put_list(out, &self.0, |loss, out| {
            out.put_u64_le(loss.by.get());
            out.put_u64_le(loss.epoch);
            put_roster(&loss.stores, out);
            put_nodes(out, &loss.forsaken);
        });
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Self, WireError> {
        let loss = |reader: &mut Reader| {
            let by = NodeId::new(reader.u64()?);
            let epoch = reader.u64()?;
            Ok(Loss { by, epoch, stores: read_roster(reader)?, forsaken: read_nodes(reader)? })
        };
        reader.list(loss).map(Self)
    }
}

#[cfg(test)]
impl Losses {
    pub(crate) fn one(by: NodeId, epoch: u64, stores: Roster, forsaken: Vec<NodeId>) -> Self {
        Self(vec![Loss { by, epoch, stores, forsaken }])
    }
}
