//! The sans-IO interface of procedures.

use quorate_core::Time;

use super::Node;
use crate::{Completed, Procedure, ProcedureError, ProcedureId};

impl Node {
    /// Starts a procedure. Its result appears in [`finished_procedures`](Self::finished_procedures).
    ///
    /// Read the [`deadline`](quorate_core::Core::deadline) again afterwards. A removal ends only once the removed node's
    /// driver has called [`report_hints`](Self::report_hints).
    pub fn start_procedure(&mut self, now: Time, procedure: Procedure) -> ProcedureId {
        self.cx.now = self.cx.now.max(now);
        self.procedures.start(&mut self.cx, procedure)
    }

    /// Has the node add itself, if its storage is new or no view has listed it since.
    #[cfg(feature = "driver")]
    pub(crate) fn join(&mut self, member: crate::Member, is_new: bool) {
        if self.cx.view.member(member.node).is_none() && (is_new || self.is_joining) {
            self.is_joining = true;
            self.cx.outbox.write_state(crate::io::STATE_JOINING, &[1]);
            self.procedures.joining = Some(crate::procedure::joining::Joining::new(&mut self.cx, member));
        }
    }

    /// Drops a procedure without a result. A change that the members have agreed on goes on.
    pub fn cancel_procedure(&mut self, id: ProcedureId) {
        self.procedures.cancel(id);
    }

    /// Takes the results of the procedures that have ended.
    pub fn finished_procedures(&mut self) -> Vec<(ProcedureId, Result<Completed, ProcedureError>)> {
        self.procedures.take_finished()
    }
}
