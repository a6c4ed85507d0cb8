//! Membership changes and repairs, each as one call that runs to its end.
//!
//! A procedure stores nothing. In each step it polls the nodes, compares the current view with its goal, and
//! proposes what is missing. It can therefore be repeated on any node, and several can run at once.

pub use crate::types::procedure::{
    Completed, MemberChange, NewMember, Phase, Procedure, ProcedureError, ProcedureId, ProcedureProgress,
};
