//! One proposal.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::Time;

use crate::engine::ProposalId;
use crate::engine::command::Priority;
use crate::engine::consensus::State;
use crate::types::envelope::Program;

/// A proposal whose caller waits.
#[derive(Clone, Copy, Debug)]
pub(super) struct Call {
    pub(super) id: ProposalId,
    /// Its place among this node's proposals, which it keeps if it must wait again.
    pub(super) number: u64,
    pub(super) deadline: Time,
    pub(super) priority: Priority,
    /// Its share of the window. This and `number` are zero while it is held.
    pub(super) cost: usize,
}

impl Call {
    pub(super) fn has_waited(&self, state: &State, time: Duration) -> bool {
        self.deadline + time <= state.now + state.config.proposal_timeout
    }
}

/// A proposal that is neither appended nor forwarded yet.
#[derive(Clone, Debug)]
pub(super) struct Waiting {
    pub(super) call: Call,
    pub(super) command: Bytes,
    pub(super) stage: Stage,
}

/// Which program has encoded a waiting proposal.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Stage {
    Proposed,
    /// The same as `Proposed` once that request is no longer in flight.
    Requested(u64),
    Transcoded(Program),
}

impl Stage {
    pub(super) fn transcoder(self) -> Option<Program> {
        if let Self::Transcoded(program) = self { Some(program) } else { None }
    }
}
