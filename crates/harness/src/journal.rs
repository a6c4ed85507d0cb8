//! What happened in a run, apart from its messages.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::{NodeId, Time};
use quorate_raft::ApplyContext;
use quorate_sim::Violation;
use tokio::time::Instant;

use crate::machine::{CallKind, State, Value};
use crate::report::text::short;
use crate::service::ServiceError;

/// Shared by the scenario and the nodes' tasks.
#[derive(Clone, Default)]
pub(crate) struct SharedJournal(Arc<Mutex<Journal>>);

#[derive(Default)]
pub(crate) struct Journal {
    began: Option<Instant>,
    moments: u64,
    pub(crate) notes: Vec<Note>,
    pub(crate) calls: Vec<Call>,
    /// The committed commands and migrations, as the first replica to reach each applied it.
    pub(crate) log: BTreeMap<u64, Entry>,
    /// The first violation.
    pub(crate) violation: Option<Violation>,
    /// The index of the call that no order explains.
    pub(crate) blamed: Option<usize>,
    /// What each running handler of the service is doing, by its start.
    pub(crate) handlers: BTreeMap<Moment, String>,
    /// Why the history could not be checked.
    pub(crate) inconclusive: Option<String>,
}

/// A point in a run. No two are equal, even at one simulated time.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Moment {
    pub(crate) time: Time,
    sequence: u64,
}

pub(crate) struct Note {
    pub(crate) at: Moment,
    pub(crate) kind: NoteKind,
    pub(crate) nodes: Vec<NodeId>,
    pub(crate) text: String,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum NoteKind {
    /// A fault or an operator's action.
    Fault,
    /// An election, a restart or the end of a fault.
    Recovery,
    /// A change of one replica's state.
    Apply,
}

pub(crate) struct Call {
    pub(crate) client: NodeId,
    pub(crate) kind: CallKind,
    pub(crate) input: Value,
    /// Whether the older of two versions may have handled it.
    pub(crate) is_mixed: bool,
    pub(crate) invoked: Moment,
    pub(crate) ended: Option<(Moment, Result<Value, ServiceError>)>,
}

pub(crate) struct Entry {
    pub(crate) at: Moment,
    pub(crate) node: NodeId,
    pub(crate) release: usize,
    pub(crate) context: ApplyContext,
    pub(crate) action: Action,
    /// The state afterwards, in the newest version's type.
    pub(crate) state: Box<dyn State>,
}

pub(crate) enum Action {
    Command { command: Value, response: Value },
    Migration(RangeInclusive<u32>),
}

impl SharedJournal {
    /// A panic in the user's code may poison the lock, and the report still needs the journal.
    pub(crate) fn lock(&self) -> MutexGuard<'_, Journal> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Journal {
    /// The first call must come at the start of the run.
    pub(crate) fn now(&mut self) -> Moment {
        self.moments += 1;
        Moment {
            time: Time::ZERO + self.began.get_or_insert_with(Instant::now).elapsed(),
            sequence: self.moments,
        }
    }

    pub(crate) fn note(&mut self, kind: NoteKind, nodes: &[NodeId], text: String) {
        let at = self.now();
        self.notes.push(Note { at, kind, nodes: nodes.to_vec(), text });
    }

    /// The last entry that any replica had applied before `moment`.
    pub(crate) fn entry_before(&self, moment: Moment) -> Option<&Entry> {
        self.log.values().rfind(|entry| entry.at < moment)
    }
}

impl Entry {
    pub(crate) fn command(&self) -> Option<&Value> {
        match &self.action {
            Action::Command { command, .. } => Some(command),
            Action::Migration(_) => None,
        }
    }

    pub(crate) fn describe(&self) -> String {
        let what = self.command().map_or("the migration".to_owned(), |command| short(&command.text));
        format!("{what} at index {}", self.context.index())
    }

    pub(crate) fn response(&self) -> Option<&Value> {
        match &self.action {
            Action::Command { response, .. } => Some(response),
            Action::Migration(_) => None,
        }
    }
}

impl Call {
    /// When the call succeeded, and its output.
    pub(crate) fn output(&self) -> Option<(Moment, &Value)> {
        let (at, result) = self.ended.as_ref()?;
        Some((*at, result.as_ref().ok()?))
    }

    pub(crate) fn error(&self) -> Option<&ServiceError> {
        self.ended.as_ref()?.1.as_ref().err()
    }
}
