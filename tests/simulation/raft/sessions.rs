//! Clients that hold a session and retry their commands through any node.

use std::time::Duration;

use quorate_core::{NodeId, Time};
use quorate_raft::session::SessionId;
use quorate_sim::check::{Call, Value};
use quorate_sim::clients::{Recorder, Ticket};

use super::clients::{Client, OperationId, Request};
use super::history::value;
use super::host::Task;
use super::scenario::Cluster;
use super::seen::Answer;

/// Each attempt is an operation of its own. In the history, all attempts of a command are one write.
#[derive(Debug, Default)]
pub(super) struct SessionClient {
    session: Option<SessionId>,
    sequence: u64,
    /// The command that has no answer yet.
    command: Option<(OperationId, Ticket)>,
    attempt: Option<Attempt>,
}

#[derive(Debug)]
struct Attempt {
    operation: OperationId,
    request: Request,
    /// When the client tries again, even if this attempt is still in flight.
    deadline: Time,
    /// The answer does not reach the client.
    is_lost: bool,
}

impl SessionClient {
    pub(super) fn answered(&mut self, operation: OperationId, answer: Answer, recorder: &Recorder) {
        let attempt = self.attempt.take_if(|attempt| attempt.operation == operation);
        let Some(Attempt { request, is_lost: false, .. }) = attempt else { return };
        match (request, answer) {
            (Request::Open(session), Answer::Done) => self.session = Some(session),
            (_, Answer::SessionExpired) => (self.session, self.command) = (None, None),
            (_, Answer::Written(_)) => {
                self.command.take().into_iter().for_each(|(_, ticket)| recorder.returned(ticket, Value::Nil));
            }
            _ => {}
        }
    }
}

impl Cluster {
    /// Has a client with a session take its next step through this node. Returns false if it is waiting.
    pub(super) fn ask_in_session(&mut self, node: NodeId) -> bool {
        let (history, now) = (self.history.clone(), self.world.now());
        let number = self.rng.index(Client::SESSIONS);
        let client = &mut history.sessions()[number];
        if client.attempt.as_ref().is_some_and(|attempt| now < attempt.deadline) {
            return false;
        }
        // It may give up on a command, whose attempts can then arrive after those of the next.
        client.command.take_if(|_| self.rng.chance(150_000));
        let request = match client.session {
            None => Request::Open(u128::from(self.next_operation(Client::Single).0).into()),
            Some(session) if client.command.is_none() && self.rng.chance(30_000) => {
                client.session = None;
                Request::Close(session)
            }
            Some(session) => {
                let &mut (command, _) = client.command.get_or_insert_with(|| {
                    client.sequence += 1;
                    let command = self.next_operation(Client::Single);
                    (command, history.recorder.invoke(command.0, command.key(), Call::Write(value(command))))
                });
                Request::Once { session, sequence: client.sequence, command }
            }
        };
        let asked = self.ask_as(Client::Session(number), node, |operation| Task::Session(operation, request));
        client.attempt = asked.map(|operation| Attempt {
            operation,
            request,
            deadline: now + self.rng.duration(Duration::ZERO..Duration::from_millis(500)),
            is_lost: self.rng.chance(250_000),
        });
        true
    }
}
