//! Adds a node that has found a cluster behind its seed. Once a view lists the node, the members complete the
//! change.

use super::run::Run;
use crate::replication::context::Ctx;
use crate::replication::membership::Membership;
use crate::replication::peers::Peers;
use crate::types::procedure::{MemberChange, Procedure, ProcedureError};

#[derive(Clone, Debug)]
pub(crate) struct Joining {
    pub(super) attempt: (Procedure, Run),
    /// Whether the last attempt failed because of a setting.
    pub(crate) is_refused: bool,
}

impl Joining {
    pub(crate) fn new(cx: &mut Ctx, member: crate::types::view::Member) -> Self {
        Self {
            attempt: (Procedure::Change(MemberChange::new().add_node(member)), Run::new(cx)),
            is_refused: false,
        }
    }

    /// Takes the next step if it is due. A failed attempt is followed by another.
    pub(super) fn wake(&mut self, cx: &mut Ctx, peers: &Peers, membership: &mut Membership) {
        let (procedure, run) = &mut self.attempt;
        if run.poll_at > cx.now {
            return;
        }
        if let Err(error) = run.step(cx, peers, membership, procedure) {
            self.is_refused = !matches!(error, ProcedureError::Stalled { .. });
            *run = Run { poll_at: run.poll_at, ..Run::new(cx) };
        }
    }
}
