//! Applies one batch of committed entries. This loop handles each command, so it keeps the state machine's
//! type.

use bytes::Bytes;
use quorate_core::schema::Dropped;

use super::error::ApplyError;
use super::machine::TypedMachine;
use super::replicated::{ApplyState, RequestId, Step};
use super::results::Answer;
#[cfg(feature = "driver")]
use super::slot::{Answers, Slot};
use crate::engine::compat::bincode;
use crate::engine::interface::Committed;
use crate::types::entry::{EntryId, EntryPayload};
use crate::types::error::ProposeError;
use crate::types::session_id::SessionId;
use crate::types::state_machine::{ApplyContext, Command, StateMachine};

/// Commands that are collected for one call of the state machine, and the answers so far.
struct Pending<S: StateMachine> {
    commands: Vec<S::Command>,
    contexts: Vec<ApplyContext>,
    /// The commands that belong to sessions, by position.
    requests: Vec<(usize, RequestId)>,
    answers: Vec<Answer<S::Response>>,
}

/// [`apply`] for a `Node`, whose callers wait in `slots`.
#[cfg(feature = "driver")]
pub(super) fn apply_to_slots<S: StateMachine>(
    machine: &mut dyn TypedMachine<S>,
    state: &mut ApplyState,
    batch: Vec<Committed>,
    mut slots: Vec<Option<Slot>>,
) -> Result<Answers, ApplyError> {
    let decoded = Slot::take_commands::<S::Command, S::Response>(&mut slots);
    let answers = apply(machine, state, batch, decoded)?;
    Ok(Slot::fill::<S::Command, S::Response>(slots, answers))
}

/// `decoded` has an item for each [`EntryPayload::Command`], or is empty. The commands that it lacks are
/// decoded here.
pub(super) fn apply<S: StateMachine>(
    machine: &mut dyn TypedMachine<S>,
    state: &mut ApplyState,
    batch: Vec<Committed>,
    decoded: Vec<Option<S::Command>>,
) -> Result<Vec<Answer<S::Response>>, ApplyError> {
    state.session_file.load(&mut state.checkpoint.ledger)?;
    let earlier_instance = state.instance();
    let mut decoded = decoded.into_iter();
    let mut pending = Pending::<S> {
        commands: Vec::with_capacity(batch.len()),
        contexts: Vec::with_capacity(batch.len()),
        requests: Vec::new(),
        answers: Vec::with_capacity(batch.len()),
    };
    for Committed { id, payload, .. } in batch {
        match payload {
            EntryPayload::Command(bytes) => {
                let command = decoded.next().flatten();
                // Before any other answer, the collected commands run. The answers then stay in order,
                // and a repeated command finds its first response.
                match state.step(id, bytes)? {
                    Step::Apply { payload, start, request } => {
                        if let Some(request) = request {
                            pending.requests.push((pending.commands.len(), request));
                        }
                        pending.collect(state, id, &payload, start, command)?;
                    }
                    Step::Repeat(session) => {
                        run(machine, state, &mut pending)?;
                        pending.answers.push(stored_response(machine, state, session));
                    }
                    Step::Answer(result) => {
                        run(machine, state, &mut pending)?;
                        pending.answers.push(result.map(|()| None));
                    }
                }
            }
            EntryPayload::Membership(membership) => {
                run(machine, state, &mut pending)?;
                state.configure(machine.as_any(), id, &membership)?;
            }
            EntryPayload::Blank => {}
        }
        if state.poison.ends_batch(id.index) {
            run(machine, state, &mut pending)?;
        }
        state.checkpoint.applied = id;
    }
    run(machine, state, &mut pending)?;
    debug_assert!(decoded.next().is_none(), "each decoded command belongs to an entry of the batch");
    state.end_batch(machine.as_any(), earlier_instance)?;
    Ok(pending.answers)
}

/// Applies the collected commands, and records the responses of those in sessions.
fn run<S: StateMachine>(
    machine: &mut dyn TypedMachine<S>,
    state: &mut ApplyState,
    pending: &mut Pending<S>,
) -> Result<(), ApplyError> {
    let commands = std::mem::take(&mut pending.commands);
    let count = commands.len();
    debug_assert_eq!(pending.contexts.len(), count, "each command has its context");
    debug_assert!(
        pending.requests.iter().all(|(position, _)| *position < count),
        "a session waits only for the response of a collected command"
    );
    if count == 0 {
        return Ok(());
    }
    let contexts = &pending.contexts;
    let apply = || machine.apply(commands, contexts);
    let responses = state.poison.guard((contexts[0].index, contexts[count - 1].index), apply)??;
    if responses.len() != count {
        return Err(wrong_count(responses.len(), count));
    }
    let ledger = &mut state.checkpoint.ledger;
    let encode = machine.codec().map(|codec| codec.encode);
    for (position, RequestId { session, sequence }) in pending.requests.drain(..) {
        let index = pending.contexts[position].index;
        let encoded = state.poison.guard((index, index), || encode?(&responses[position]).ok())?;
        ledger.record(session, sequence, encoded);
    }
    ledger.limit_responses(state.session_bytes_max);
    pending.contexts.clear();
    for response in responses {
        pending.answers.push(Ok(Some(response)));
    }
    Ok(())
}

fn stored_response<S: StateMachine>(
    machine: &dyn TypedMachine<S>,
    state: &ApplyState,
    session: SessionId,
) -> Answer<S::Response> {
    let (Some(codec), Some(bytes)) = (machine.codec(), state.checkpoint.ledger.response(session)) else {
        return Err(ProposeError::ResponseLost);
    };
    match (codec.decode)(bytes) {
        Ok(response) => Ok(Some(response)),
        Err(_) => Err(ProposeError::ResponseLost),
    }
}

impl<S: StateMachine> Pending<S> {
    /// Adds the command that `payload` has from `start` on. `decoded` is that command, if it is known.
    fn collect(
        &mut self,
        state: &mut ApplyState,
        id: EntryId,
        payload: &Bytes,
        start: usize,
        decoded: Option<S::Command>,
    ) -> Result<(), ApplyError> {
        let bytes = &payload[start..];
        let mut dropped = Dropped::ignoring_none(state.facts.schema);
        let command = match (decoded, S::Command::HOOKS.names) {
            (Some(command), _) => Ok(command),
            (None, _) if S::Command::HOOKS.is_short_lived => S::Command::decode(payload.slice(start..)),
            (None, Some(names)) => (names.decode_noting)(bytes, &mut dropped),
            (None, None) => S::Command::decode_slice(bytes),
        };
        let command = match command {
            Ok(command) => command,
            Err(error) => return Err(ApplyError::at(id, error)),
        };
        let context = state.checkpoint.ledger.context(id.index);
        if !dropped.is_empty() {
            state.drops.admit_command(dropped).map_err(|error| ApplyError::at(id, error))?;
        }
        if S::required_version(&command) > context.application_version {
            bincode::check_too_new(state.facts.is_bincode, bytes).map_err(|text| ApplyError::at(id, text))?;
        }
        self.commands.push(command);
        self.contexts.push(context);
        Ok(())
    }
}

fn wrong_count(responses: usize, commands: usize) -> ApplyError {
    ApplyError::machine(format!("apply returned {responses} responses for {commands} commands"))
}
