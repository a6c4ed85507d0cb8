//! Who has made a call, and what that caller may do.

use quorate_core::NodeId;
use quorate_transport::Access;

use crate::client::protocol::{Code, Expected, Failure};

#[derive(Clone, Copy)]
pub(in crate::client) struct Caller {
    pub(super) node: NodeId,
    pub(super) access: Access,
    pub(super) expected: Expected,
}

impl Caller {
    pub(in crate::client) fn local(node: NodeId) -> Self {
        Self { node, access: Access::Member, expected: Expected::default() }
    }

    pub(super) fn require(self, needed: Access) -> Result<(), Failure> {
        self.access.require(needed).map_err(|refusal| Code::Denied.because(refusal.text()))
    }
}
