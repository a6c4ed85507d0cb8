//! Checks each replica's state after each command, migration and restore.

use std::ops::RangeInclusive;

use quorate_core::NodeId;
use quorate_raft::ApplyContext;
use quorate_raft::simulation::Interceptor;
use quorate_sim::Violation;

use crate::journal::{Action, Entry, Journal, NoteKind, SharedJournal};
use crate::machine::{CallKind, Machine, State, Value};
use crate::release::Releases;
use crate::report::text::{contrast, short};

/// Watches one incarnation of a node.
pub(crate) struct Probe {
    pub(crate) node: NodeId,
    pub(crate) release: usize,
    pub(crate) releases: Releases,
    pub(crate) journal: SharedJournal,
}

impl<S: Machine> Interceptor<S> for Probe {
    fn apply(&self, machine: &mut S, batch: Vec<S::Command>, contexts: &[ApplyContext]) -> Vec<S::Response> {
        let mut responses = Vec::new();
        for (command, context) in batch.into_iter().zip(contexts) {
            let encoded = Value::of_command(&command);
            let what = encoded.as_ref().map_or("a command".to_owned(), |command| short(&command.text));
            self.change(machine, &what, context, |machine| {
                let first = responses.len();
                responses.extend(machine.apply_with(vec![command], &[*context]));
                let response = Value::of(responses.get(first).ok_or("apply returned no response")?)?;
                Ok(Action::Command { command: encoded?, response })
            });
        }
        responses
    }

    fn migrate(&self, machine: &mut S, versions: RangeInclusive<u32>, context: &ApplyContext) {
        self.change(machine, &format!("the migration to version {}", versions.end()), context, |machine| {
            machine.migrate(versions.clone(), context);
            Ok(Action::Migration(versions))
        });
    }

    fn restored(&self, machine: &S, index: u64) {
        let (mut journal, node) = (self.journal.lock(), self.node);
        journal.note(NoteKind::Apply, &[node], format!("node {node} restores the snapshot of index {index}"));
        let Some((_, entry)) = journal.log.range(..=index).next_back() else { return };
        let checked = self.as_newest(machine).and_then(|state| {
            let what = format!("node {node} restored the snapshot of index {index} and has another state");
            same_state(SNAPSHOTS, &what, [("original", &*entry.state), ("restored", &*state)])
        });
        journal.violation = journal.violation.take().or(checked.err());
    }
}

impl Probe {
    /// Runs `work`, which applies the log entry of `context`, and checks the result.
    fn change<S: Machine>(
        &self,
        machine: &mut S,
        what: &str,
        context: &ApplyContext,
        work: impl FnOnce(&mut S) -> Result<Action, String>,
    ) {
        let (node, what) = (self.node, format!("{what} at index {}", context.index()));
        let (mut journal, before) = (self.journal.lock(), machine.clone());
        let applying = format!("node {node} applies {what}");
        journal.applying.get_or_insert_with(|| applying.clone());
        let action = work(machine).map_err(|error| Violation::new(ENCODING, error));
        let response = match &action {
            Ok(Action::Command { response, .. }) => format!(" -> {}", short(&response.text)),
            _ => String::new(),
        };
        journal.note(NoteKind::Apply, &[node], format!("{applying}{response}"));
        let checked =
            action.and_then(|action| self.check(&mut journal, before, machine, &what, action, *context));
        journal.violation = journal.violation.take().or(checked.err());
        // After a panic, the description of the failed apply stays.
        journal.applying.take_if(|first| *first == applying);
    }

    fn check<S: Machine>(
        &self,
        journal: &mut Journal,
        before: S,
        after: &S,
        what: &str,
        action: Action,
        context: ApplyContext,
    ) -> Result<(), Violation> {
        let (node, release) = (self.node, self.release);
        if journal.log.get(&context.index()).is_none_or(|first| first.release != release) {
            if let Some(name) = self.releases.0[release].violated_invariant(after) {
                let states = contrast([("before", &format!("{before:?}")), ("after", &format!("{after:?}"))]);
                return Err(Violation::new(
                    name,
                    format!("it is false after node {node} applies {what}\n{states}"),
                ));
            }
            check_snapshot(before, after, what)?;
        }
        let (at, state) = (journal.now(), self.as_newest(after)?);
        let entry = Entry { at, node, release, context, action, state };
        if let Some(first) = journal.log.get(&context.index()) {
            let restarted = if first.node == node { " after a restart" } else { "" };
            return compare(
                &self.releases,
                [(&self.name(first), first), (&(self.name(&entry) + restarted), &entry)],
                what,
            );
        }
        if release + 1 < self.releases.0.len() {
            // An upgraded node may replay any entry, even if none does in this run.
            let previous = journal.entry_before(at).map(|entry| entry.state.copy());
            let previous = previous.unwrap_or_else(|| self.releases.newest().initial());
            let replayed = replay(&self.releases, previous, &entry)?;
            compare(&self.releases, [(&self.name(&entry), &entry), ("the new version", &replayed)], what)?;
        }
        journal.log.insert(context.index(), entry);
        Ok(())
    }

    fn name(&self, entry: &Entry) -> String {
        let version =
            if self.releases.0.len() > 1 { [" (old version)", " (new version)"][entry.release] } else { "" };
        format!("node {}{version}", entry.node)
    }

    /// A state of the older version is converted as a node would convert it: through a snapshot.
    fn as_newest(&self, state: &dyn State) -> Result<Box<dyn State>, Violation> {
        if self.release + 1 == self.releases.0.len() {
            return Ok(state.copy());
        }
        let mut newest = self.releases.newest().initial();
        newest.restore_snapshot_of(state).map_err(|error| Violation::new(UPGRADE, error))?;
        Ok(newest)
    }
}

/// Applies the whole log again, as a replica that starts now would. The run's replicas may have agreed by chance.
pub(crate) fn check_late_replay(journal: &Journal, releases: &Releases) -> Result<(), Violation> {
    let mut state = releases.newest().initial();
    for (index, entry) in &journal.log {
        let replayed = replay(releases, state, entry)?;
        let what = match &entry.action {
            Action::Command { command, .. } => format!("{} at index {index}", short(&command.text)),
            Action::Migration(_) => format!("the migration at index {index}"),
        };
        compare(releases, [(&format!("node {}", entry.node), entry), ("a later replay", &replayed)], &what)?;
        state = replayed.state;
    }
    Ok(())
}

/// Applies an entry to a state of the newest version.
fn replay(releases: &Releases, mut state: Box<dyn State>, entry: &Entry) -> Result<Entry, Violation> {
    let action = match &entry.action {
        Action::Command { command, .. } => {
            let response = state.run_command(&command.bytes, entry.context);
            let response = response.map_err(|error| Violation::new(UPGRADE, error))?;
            Action::Command { command: command.clone(), response }
        }
        Action::Migration(versions) => {
            state.run_migration(versions.clone(), entry.context);
            Action::Migration(versions.clone())
        }
    };
    Ok(Entry { release: releases.0.len() - 1, action, state, ..*entry })
}

/// Compares two applications of one entry.
fn compare(
    releases: &Releases,
    [(one, first), (other, second)]: [(&str, &Entry); 2],
    what: &str,
) -> Result<(), Violation> {
    let is_mixed = first.release != second.release;
    let advice = if is_mixed {
        "both versions must apply it alike until the application version rises"
    } else {
        "apply may depend on hash order, a clock or randomness"
    };
    if let (Some(theirs), Some(ours)) = (first.response(), second.response()) {
        if !releases.same_output(CallKind::Command, theirs, ours, is_mixed) {
            let responses = contrast([(one, &theirs.text), (other, &ours.text)]);
            return Err(Violation::new(
                AGREEMENT,
                format!("the responses to {what} differ; {advice}\n{responses}"),
            ));
        }
    }
    let what = format!("the states after {what} differ; {advice}");
    same_state(AGREEMENT, &what, [(one, &*first.state), (other, &*second.state)])
}

/// Restores into the previous state, as a lagging follower does, so that leftovers show.
fn check_snapshot<S: Machine>(mut before: S, after: &S, what: &str) -> Result<(), Violation> {
    let failed = |error| Violation::new(SNAPSHOTS, format!("after {what}: {error}"));
    before.restore_snapshot_of(after).map_err(failed)?;
    let what = format!("a snapshot taken after {what} restores another state");
    same_state(SNAPSHOTS, &what, [("original", after), ("restored", &before)])
}

fn same_state(property: &str, what: &str, states: [(&str, &dyn State); 2]) -> Result<(), Violation> {
    if states[0].1.equals(states[1].1) {
        return Ok(());
    }
    let [one, other] = states.map(|(_, state)| format!("{state:?}"));
    let is_reflexive = states[0].1.equals(states[0].1);
    let hint = if is_reflexive {
        ""
    } else {
        "\nthe state does not equal itself, as with NaN; write a `PartialEq` that compares bits"
    };
    let states = contrast([(states[0].0, &one), (states[1].0, &other)]);
    Err(Violation::new(property, format!("{what}{hint}\n{states}")))
}

pub(crate) const ENCODING: &str = "values can be encoded";
const AGREEMENT: &str = "replicas agree";
const SNAPSHOTS: &str = "a snapshot restores the same state";
const UPGRADE: &str = "the new version reads the old version's data";
