//! Checks that the clients' history is linearizable, with the state machine as the model.
//!
//! `apply` may use its context, which a client cannot know. So each command is first paired with its log entry, and the
//! model applies it with that entry's context.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::rc::Rc;

use quorate_check::{Budget, Effect, History, Model, Verdict, linearizable};
use quorate_sim::Violation;

use crate::journal::{Action, Call, Entry, Journal, Moment};
use crate::machine::{CallKind, State, Value};
use crate::release::Releases;
use crate::replicas::check_late_replay;
use crate::report::text::{contrast, short};

/// The operations of a history. The checker knows each by its index.
struct Operations<'a> {
    releases: &'a Releases,
    list: Vec<Operation<'a>>,
}

#[derive(Clone, Copy)]
enum Operation<'a> {
    /// A successful call, with its log entry or else the last one before it returned.
    Call(usize, &'a Call, Option<&'a Entry>),
    /// An entry whose response no client has seen.
    Entry(&'a Entry),
    /// The replicas end with the state after this entry.
    End(&'a Entry),
}

#[derive(Clone, Debug)]
struct ModelState {
    state: Rc<dyn State>,
    digest: u64,
}

/// Checks a finished run.
pub(crate) fn check(journal: &mut Journal, releases: &Releases) -> Result<(), Violation> {
    if journal.calls.iter().all(|call| call.output().is_none()) {
        let error = journal.calls.iter().find_map(Call::error).map(ToString::to_string);
        journal.inconclusive = Some(format!("no call succeeded: {}", error.unwrap_or_default()));
    }
    let Pairing { operations, surplus } = Pairing::new(journal, releases);
    let model = Operations { releases, list: operations };
    let history = model.history();
    let blocked = match linearizable(&model, &history, &Budget::default()) {
        Verdict::Holds(_) => return Ok(()),
        Verdict::Unknown(_) => {
            journal.inconclusive = Some("the checker ran out of budget; use fewer calls".to_owned());
            return Ok(());
        }
        Verdict::Violated(violation) => model.list[history.operations()[violation.blocked].call],
    };
    // A model that is not deterministic explains nothing. Hash order can be the same by chance, hence several tries.
    (0..16).try_for_each(|_| check_late_replay(journal, releases))?;
    let (blamed, finding) = match blocked {
        Operation::Call(number, call, _) => (Some(number), explain_call(journal, releases, call)),
        _ => (
            surplus.first().map(|(number, _)| *number),
            "no order of the calls leads to the replicas' final state".to_owned(),
        ),
    };
    journal.blamed = blamed;
    let lines =
        Vec::from_iter([finding].into_iter().chain(surplus.into_iter().take(2).map(|(_, text)| text)));
    Err(Violation::new("the history is linearizable", lines.join("\n")))
}

fn explain_call(journal: &Journal, releases: &Releases, call: &Call) -> String {
    let Some((_, output)) = call.output() else { return String::new() };
    let finding =
        format!("no order of the calls lets {} return {}", short(&call.input.text), short(&output.text));
    let initial = releases.newest().initial();
    let state = journal.entry_before(call.invoked).map_or(&initial, |entry| &entry.state);
    let current = (call.kind == CallKind::Query).then(|| state.run_query(&call.input.bytes).ok()).flatten();
    match current.filter(|current| !releases.same_output(call.kind, current, output, call.is_mixed)) {
        Some(current) => {
            format!(
                "{finding}\n{}",
                contrast([("committed before the call", &current.text), ("returned", &output.text)])
            )
        }
        None => finding,
    }
}

struct Pairing<'a> {
    operations: Vec<Operation<'a>>,
    /// The call and a description of each entry that repeats a command, or whose call failed as not done. The model
    /// leaves them out.
    surplus: Vec<(usize, String)>,
}

impl<'a> Pairing<'a> {
    fn new(journal: &'a Journal, releases: &Releases) -> Self {
        let mut unpaired = BTreeMap::from_iter(journal.log.iter().map(|(index, entry)| (*index, entry)));
        let (mut operations, mut paired) = (Vec::new(), BTreeMap::new());
        // The earliest deadline takes the earliest entry, so equal commands are all paired if that is possible.
        let mut calls = Vec::from_iter(journal.calls.iter().enumerate());
        calls.sort_by_key(|(_, call)| call.output().map_or((true, call.invoked), |(at, _)| (false, at)));
        for (number, call) in calls {
            let fits = |entry: &Entry| {
                response_to(call, entry, releases).is_some_and(|response| match call.output() {
                    Some((at, output)) => {
                        entry.at < at && releases.same_output(call.kind, response, output, call.is_mixed)
                    }
                    None => !call.error().is_some_and(|error| error.is_not_done),
                })
            };
            let index = unpaired.iter().find(|(_, entry)| fits(entry)).map(|(index, _)| *index);
            let entry = index.and_then(|index| unpaired.remove(&index));
            paired.extend(index.map(|index| (number, index)));
            operations.extend(match call.output() {
                Some((at, _)) => {
                    Some(Operation::Call(number, call, entry.or_else(|| journal.entry_before(at))))
                }
                None => entry.map(Operation::Entry),
            });
        }
        let mut surplus = Vec::new();
        let is_lost = |(number, call): &(usize, &Call)| {
            call.kind == CallKind::Command && call.output().is_some() && !paired.contains_key(number)
        };
        let lost = Vec::from_iter(journal.calls.iter().enumerate().filter(is_lost));
        for (index, entry) in unpaired {
            let mut calls = journal.calls.iter().enumerate();
            let Some((number, call)) = calls.rfind(|(_, call)| response_to(call, entry, releases).is_some())
            else {
                // A migration, or a command of the service itself.
                operations.push(Operation::Entry(entry));
                continue;
            };
            let command = short(&call.input.text);
            let text = match (paired.get(&number), call.output()) {
                (Some(&other), _) => {
                    let (first, second) = (index.min(other), index.max(other));
                    format!(
                        "one call of {command} was applied twice, at index {first} and {second}; retry in a session"
                    )
                }
                (None, Some(_)) => {
                    format!("{command} was applied at index {index}, but not as its caller was told")
                }
                (None, None) => format!("{command} failed as not done, but was applied at index {index}"),
            };
            surplus.push((number, text));
        }
        if let (Some((number, call)), true) = (lost.first(), surplus.is_empty()) {
            surplus.push((*number, format!("{} succeeded, but is not in the log", short(&call.input.text))));
        }
        operations.extend(journal.log.values().next_back().map(Operation::End));
        Self { operations, surplus }
    }
}

/// The response of `entry`, if `call` may have proposed it.
fn response_to<'a>(call: &Call, entry: &'a Entry, releases: &Releases) -> Option<&'a Value> {
    let Action::Command { command, response } = &entry.action else { return None };
    // An older node drops the fields that it does not know.
    let mut versions = releases.0.iter().skip(if call.is_mixed { 0 } else { releases.0.len() - 1 });
    let is_candidate = call.kind == CallKind::Command && call.invoked < entry.at;
    (is_candidate && versions.any(|release| release.same_command(&call.input.bytes, &command.bytes)))
        .then_some(response)
}

impl Operations<'_> {
    fn history(&self) -> History<usize, ()> {
        let (mut events, end) = (Vec::new(), Moment::END);
        for (number, operation) in self.list.iter().enumerate() {
            let (invoked, returned) = match operation {
                Operation::Call(_, call, _) => (call.invoked, call.output().map_or(end, |(at, _)| at)),
                Operation::Entry(entry) => (entry.at, entry.at),
                Operation::End(_) => (end, end),
            };
            events.extend([(invoked, false, number), (returned, true, number)]);
        }
        events.sort();
        let (mut history, mut ids) = (History::new(), vec![0; self.list.len()]);
        for (_, has_returned, number) in events {
            if has_returned {
                history.returned(ids[number], ());
            } else {
                ids[number] = history.invoke(number as u64, quorate_check::Value::Nil, number);
            }
        }
        history
    }
}

impl Model for Operations<'_> {
    type State = ModelState;
    type Input = usize;
    type Output = ();

    fn initial(&self) -> ModelState {
        self.releases.newest().initial().into()
    }

    fn step(&self, before: &ModelState, number: &usize, _: Option<&()>) -> Option<ModelState> {
        let is_output = |call: &Call, output: Result<Value, String>| {
            let outputs = call.output().zip(output.ok());
            outputs.is_some_and(|((_, seen), output)| {
                self.releases.same_output(call.kind, seen, &output, call.is_mixed)
            })
        };
        match self.list[*number] {
            Operation::End(entry) => before.state.equals(&*entry.state).then(|| before.clone()),
            Operation::Call(_, call, _) if call.kind == CallKind::Query => {
                is_output(call, before.state.run_query(&call.input.bytes)).then(|| before.clone())
            }
            Operation::Call(_, call, entry) => {
                let (mut state, context) =
                    (before.state.copy(), entry.map(|entry| entry.context).unwrap_or_default());
                is_output(call, state.run_command(&call.input.bytes, context)).then(|| state.into())
            }
            Operation::Entry(Entry { action, context, .. }) => {
                let mut state = before.state.copy();
                match action {
                    Action::Command { command, .. } => {
                        drop(state.run_command(&command.bytes, *context).ok()?)
                    }
                    Action::Migration(versions) => state.run_migration(versions.clone(), *context),
                }
                Some(state.into())
            }
        }
    }

    fn effect(&self, number: &usize, _: Option<&()>) -> Effect {
        match self.list[*number] {
            Operation::Call(_, Call { kind: CallKind::Query, .. }, _) | Operation::End(_) => Effect::Observe,
            _ => Effect::Any,
        }
    }
}

impl From<Box<dyn State>> for ModelState {
    fn from(state: Box<dyn State>) -> Self {
        Self { digest: state.digest(), state: state.into() }
    }
}

impl PartialEq for ModelState {
    fn eq(&self, other: &Self) -> bool {
        self.digest == other.digest && self.state.equals(&*other.state)
    }
}

impl Eq for ModelState {}

impl Hash for ModelState {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.digest.hash(hasher);
    }
}
