//! Checks each replica's state after each command, migration and restore.

use std::ops::RangeInclusive;

use quorate_core::NodeId;
use quorate_core::schema::Dropped;
use quorate_raft::ApplyContext;
use quorate_raft::simulation::{Interceptor, without_events};
use quorate_sim::Violation;

use crate::journal::{Action, Entry, Journal, NoteKind, SharedJournal};
use crate::machine::{Machine, State, Value};
use crate::panics::While;
use crate::release::Releases;
use crate::replay::{UPGRADE, compare, replay, same_state};
use crate::report::text::{contrast, short};
use crate::upgrade;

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
        self.check_restored(machine, index);
    }
}

impl Probe {
    fn check_restored(&self, machine: &dyn State, index: u64) {
        let mut journal = self.journal.lock();
        let node = self.node;
        journal.note(NoteKind::Apply, &[node], format!("node {node} restores the snapshot of index {index}"));
        let Some((_, entry)) = journal.log.range(..=index).next_back() else { return };
        let checked = self.as_newest(machine).and_then(|(state, _)| {
            let what = format!("node {node} restored the snapshot of index {index} and has another state");
            same_state(SNAPSHOTS, &what, [("original", &*entry.state), ("restored", &*state)])
        });
        journal.violation = journal.violation.take().or(checked.err());
    }

    /// Runs `work`, which applies the log entry of `context`, and checks the result.
    fn change<S: Machine>(
        &self,
        machine: &mut S,
        what: &str,
        context: &ApplyContext,
        work: impl FnOnce(&mut S) -> Result<Action, String>,
    ) {
        let node = self.node;
        let what = format!("{what} at index {}", context.index());
        let mut journal = self.journal.lock();
        let before = State::copy(&*machine);
        let applying = format!("node {node} applies {what}");
        let _while = While(|| applying.clone());
        let action = work(machine).map_err(|error| Violation::new(ENCODING, error));
        let response = match &action {
            Ok(Action::Command { response, .. }) => format!(" -> {}", short(&response.text)),
            _ => String::new(),
        };
        journal.note(NoteKind::Apply, &[node], format!("{applying}{response}"));
        let checked = action.and_then(|action| {
            without_events(|| self.check(&mut journal, before, &*machine, &what, action, *context))
        });
        journal.violation = journal.violation.take().or(checked.err());
    }

    fn check(
        &self,
        journal: &mut Journal,
        before: Box<dyn State>,
        after: &dyn State,
        what: &str,
        action: Action,
        context: ApplyContext,
    ) -> Result<(), Violation> {
        let node = self.node;
        let release = self.release;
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
        let at = journal.now();
        let (state, dropped) = self.as_newest(after)?;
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
            let compared =
                compare(&self.releases, [(&self.name(&entry), &entry), ("the new version", &replayed)], what);
            compared.map_err(|violation| match dropped.may_be_renamed {
                true => Violation::new(UPGRADE, format!("{dropped}\n{}", violation.detail)),
                false => violation,
            })?;
            if journal.log.is_empty() {
                upgrade::check_rollback(&self.releases, &*self.releases.newest().initial(), "at the start")?;
            }
            upgrade::check_rollback(&self.releases, &*replayed.state, &format!("after {what}"))?;
            upgrade::check_migration(&self.releases, &replayed)?;
        }
        journal.log.insert(context.index(), entry);
        Ok(())
    }

    fn name(&self, entry: &Entry) -> String {
        let version =
            if self.releases.0.len() > 1 { [" (old version)", " (new version)"][entry.release] } else { "" };
        format!("node {}{version}", entry.node)
    }

    fn as_newest(&self, state: &dyn State) -> Result<(Box<dyn State>, Dropped), Violation> {
        match self.release + 1 == self.releases.0.len() {
            true => Ok((state.copy(), Dropped::default())),
            false => upgrade::as_newest(&self.releases, state),
        }
    }
}

/// Restores into the previous state, as a lagging follower does, so that leftovers show.
fn check_snapshot(mut before: Box<dyn State>, after: &dyn State, what: &str) -> Result<(), Violation> {
    let failed = |error| Violation::new(SNAPSHOTS, format!("after {what}: {error}"));
    before.restore_snapshot_of(after).map_err(failed)?;
    let what = format!("a snapshot taken after {what} restores another state");
    same_state(SNAPSHOTS, &what, [("original", after), ("restored", &*before)])
}

pub(crate) const ENCODING: &str = "values can be encoded";
const SNAPSHOTS: &str = "a snapshot restores the same state";
