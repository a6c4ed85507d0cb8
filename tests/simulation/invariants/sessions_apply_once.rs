use std::collections::BTreeMap;

use quorate_core::{Outcome, Time};
use quorate_raft::session::SessionId;
use quorate_raft::storage::Index;
use quorate_sim::World;
use quorate_sim::world::Step;

use crate::raft::{Answer, Host, Invocation, OperationId, Request, Seen, seen};

#[derive(Default)]
struct Session {
    /// When its latest acknowledged request was made.
    renewed: Time,
    is_closed: bool,
    /// The highest sequence number that was applied.
    applied: u64,
}

/// Each attempt of a command gets the response of its only execution, through any node. A session applies its
/// commands in order, and does not expire before its timeout.
///
/// That no command is executed twice is part of [`answers_are_true`](super::answers_are_true).
pub(crate) fn check() -> impl FnMut(&World<Host>, &Step) -> Result<(), String> {
    let mut attempts: BTreeMap<OperationId, (Request, Time)> = BTreeMap::new();
    let mut commands: BTreeMap<OperationId, (SessionId, u64, Option<Index>)> = BTreeMap::new();
    let mut sessions: BTreeMap<SessionId, Session> = BTreeMap::new();
    move |world, step| {
        for seen in seen(world, step) {
            match *seen {
                Seen::Invoked { operation, call: Invocation::Session(request) } => {
                    attempts.insert(operation, (request, step.at));
                    let state = sessions.entry(request.session()).or_default();
                    state.is_closed |= matches!(request, Request::Close(_));
                    if let Request::Once { session, sequence, command } = request {
                        commands.entry(command).or_insert((session, sequence, None));
                    }
                }
                Seen::Applied { id, execution: Some(execution), .. } => {
                    let Some((session, sequence, index @ None)) = commands.get_mut(&execution.operation)
                    else {
                        continue;
                    };
                    *index = Some(id.index);
                    let latest =
                        std::mem::replace(&mut sessions.entry(*session).or_default().applied, *sequence);
                    if latest >= *sequence {
                        return Err(format!("{id} applies command {sequence} of {session} after {latest}"));
                    }
                }
                Seen::Answered { operation, answer, .. } => {
                    let Some((request, made)) = attempts.remove(&operation) else { continue };
                    let state = sessions.entry(request.session()).or_default();
                    let is_true = match (request, answer) {
                        (_, Answer::Failed(outcome)) => outcome != Outcome::Done,
                        (Request::Once { command, .. }, Answer::Written(index)) => {
                            commands[&command].2 == Some(index)
                        }
                        (Request::Once { sequence, .. }, Answer::Superseded) => sequence < state.applied,
                        (Request::Once { .. }, Answer::SessionExpired) => {
                            let options = step.node.and_then(|node| world.node(node)).map(Host::options);
                            let idle = options
                                .and_then(|options| options.clock_time_max(step.at.since(state.renewed)));
                            let timeout = options.map(|options| options.config.session_timeout);
                            state.is_closed || idle.is_none() || idle >= timeout
                        }
                        (Request::Open(_) | Request::Close(_), Answer::Done) => true,
                        _ => false,
                    };
                    if !is_true {
                        return Err(format!("{request:?} is answered with {answer:?}"));
                    }
                    if matches!(answer, Answer::Written(_) | Answer::Done) {
                        state.renewed = state.renewed.max(made);
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }
}
