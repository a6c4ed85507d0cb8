//! The parts of a membership change that [`View`] has no fields for.

use bytes::{BufMut, BytesMut};
use quorate_core::NodeId;
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;

use super::{View, put_view, read_view};
use crate::types::fields::{put_nodes, put_optional, read_nodes};

/// Accompanies a joint view that a [`Procedure`](crate::procedure::Procedure) began. Such a change completes
/// by itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Plan {
    /// The replication factor among the new members.
    pub(crate) replicas: u8,
    /// The leaving members that the change does not wait for.
    pub(crate) lost: Vec<NodeId>,
}

/// A view with its plan. Nodes send, store and adopt the two together.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct PlannedView {
    pub(crate) view: View,
    pub(crate) plan: Option<Plan>,
}

impl Plan {
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        out.put_u8(self.replicas);
        put_nodes(out, &self.lost);
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Self, WireError> {
        let replicas = Some(reader.u8()?).filter(|replicas| (1..=View::REPLICAS_MAX).contains(replicas));
        Ok(Self { replicas: replicas.ok_or(WireError::Field("replicas"))?, lost: read_nodes(reader)? })
    }
}

impl PlannedView {
    pub(crate) fn encode(&self, out: &mut BytesMut) {
        put_view(&self.view, out);
        put_optional(out, self.plan.as_ref(), Plan::encode);
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Self, WireError> {
        let view = read_view(reader)?;
        let plan = reader.optional(Plan::decode)?;
        let is_valid = view.validate().is_ok() && (plan.is_none() || view.next.is_some());
        is_valid.then_some(Self { view, plan }).ok_or(WireError::Field("view"))
    }
}

impl From<View> for PlannedView {
    fn from(view: View) -> Self {
        Self { view, plan: None }
    }
}
