use std::cell::{RefCell, RefMut};
use std::collections::BTreeMap;
use std::rc::Rc;

use quorate_core::NodeId;
use quorate_core::Outcome as Effect;
use quorate_sim::check::{Budget, Call, Register, Value};
use quorate_sim::clients::{Recorder, Ticket};
use quorate_sim::traces::Trace;
use quorate_sim::world::{Step, StepKind};
use quorate_sim::{Violation, World};

use super::clients::{Client, Invocation, Level, OperationId};
use super::holders::Holders;
use super::host::Host;
use super::seen::{Answer, Seen};
use super::sessions::SessionClient;

/// The client operations and their results. Clones share the history.
#[derive(Clone, Debug, Default)]
pub struct History {
    operations: Rc<RefCell<BTreeMap<OperationId, Operation>>>,
    /// The same for the checker: reads and writes of registers.
    pub(super) recorder: Recorder,
    sessions: Rc<RefCell<[SessionClient; Client::SESSIONS]>>,
    holders: Rc<RefCell<Holders>>,
}

#[derive(Debug)]
struct Operation {
    node: NodeId,
    outcome: Outcome,
    /// Until its end is recorded.
    ticket: Option<Ticket>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Outcome {
    Open,
    Answered(Answer),
    /// The node crashed, so the outcome is unknown.
    Lost,
}

impl History {
    /// Records the events of a step.
    pub(super) fn note(&self, world: &World<Host>, step: &Step) {
        let mut operations = self.operations.borrow_mut();
        let Some(node) = step.node else { return };
        if step.kind == StepKind::Crashed {
            let open = operations.values_mut().filter(|op| op.node == node && op.outcome == Outcome::Open);
            // Its ticket stays: whether it had an effect is unknown.
            open.for_each(|operation| operation.outcome = Outcome::Lost);
            self.holders().crashed(node);
        }
        for seen in super::seen(world, step) {
            match seen {
                Seen::Invoked { operation, call } => {
                    let call = match call {
                        Invocation::Write => Some(Call::Write(value(*operation))),
                        Invocation::Read(Level::Linearizable | Level::Lease) => Some(Call::Read),
                        _ => None,
                    };
                    // Each operation has a client of its own, which may be anywhere.
                    let ticket = call.map(|call| self.recorder.invoke(operation.0, operation.key(), call));
                    operations.insert(*operation, Operation { node, outcome: Outcome::Open, ticket });
                }
                Seen::Answered { operation, answer, token } => {
                    let open = operations.get_mut(operation).filter(|open| open.outcome == Outcome::Open);
                    let Some(open) = open else { continue };
                    open.outcome = Outcome::Answered(*answer);
                    self.holders().answered(node, *operation, *answer, *token);
                    if let Client::Session(client) = operation.client() {
                        self.sessions()[client].answered(*operation, *answer, &self.recorder);
                    }
                    let Some(ticket) = open.ticket.take() else { continue };
                    match answer {
                        Answer::Written(_) => self.recorder.returned(ticket, Value::Nil),
                        Answer::Read { value: read, .. } => {
                            self.recorder.returned(ticket, read.map_or(Value::Nil, value));
                        }
                        Answer::Failed(Effect::NotDone) | Answer::TokenRefused => {
                            self.recorder.failed(ticket)
                        }
                        _ => drop(ticket),
                    }
                }
                _ => {}
            }
        }
    }

    pub(super) fn sessions(&self) -> RefMut<'_, [SessionClient; Client::SESSIONS]> {
        self.sessions.borrow_mut()
    }

    pub(super) fn holders(&self) -> RefMut<'_, Holders> {
        self.holders.borrow_mut()
    }

    /// Checks writes, linearizable reads and lease reads for linearizability, and token holders and local
    /// reads for sequential consistency. A check that exhausts its budget is counted in the trace.
    ///
    /// # Errors
    ///
    /// A part of the history that has no valid order.
    pub fn check(&self, trace: &Trace) -> Result<(), Violation> {
        self.recorder.demand_linearizable(&Register::default(), &BUDGET, trace)?;
        self.holders().check(trace)
    }

    /// The first operation that still waits for its answer.
    pub fn open(&self) -> Option<OperationId> {
        let operations = self.operations.borrow();
        operations.iter().find(|(_, op)| op.outcome == Outcome::Open).map(|(id, _)| *id)
    }

    /// An operation's response.
    pub fn answer(&self, operation: OperationId) -> Option<Answer> {
        match self.operations.borrow().get(&operation)?.outcome {
            Outcome::Answered(answer) => Some(answer),
            _ => None,
        }
    }

    /// How many operations were answered with a result.
    pub fn succeeded(&self) -> usize {
        let good = |op: &&Operation| {
            matches!(op.outcome, Outcome::Answered(Answer::Written(_) | Answer::Read { .. }))
        };
        self.operations.borrow().values().filter(good).count()
    }
}

/// The value that this operation writes: its own ID, so that all writes are unique.
pub(super) fn value(operation: OperationId) -> Value {
    (operation.0 as i64).into()
}

/// Unique writes usually need no search. This bounds the searches that remain.
pub(super) const BUDGET: Budget = Budget { configurations: 200_000, bytes: 64 << 20 };
