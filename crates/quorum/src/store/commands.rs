//! View changes, procedures and key listings that wait for the state machine.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{Core as _, Time};
use quorate_storage::Key;
use tokio::sync::oneshot::Sender;

use crate::scan::Keys;
use crate::{Completed, Error, Input, Level, Node, Procedure, ProcedureError, ProcedureId, Refusal, View};

type Reply<T, E = Error> = Sender<Result<T, E>>;

/// A request other than an operation on one key.
pub(crate) enum Command {
    View { view: View, reply: Reply<()> },
    Procedure { procedure: Procedure, reply: Reply<Completed, ProcedureError> },
    List { from: Key, limit: usize, level: Level, within: Duration, reply: Reply<Keys> },
}

#[derive(Default)]
pub(super) struct Commands {
    /// Each with the time of its submission.
    views: Vec<(View, Time, Reply<()>)>,
    procedures: BTreeMap<ProcedureId, Reply<Completed, ProcedureError>>,
    lists: BTreeMap<u64, Reply<Keys>>,
}

impl Commands {
    pub(super) fn is_empty(&self) -> bool {
        self.views.is_empty() && self.procedures.is_empty() && self.lists.is_empty()
    }

    pub(super) fn start(&mut self, core: &mut Node, now: Time, command: Command) {
        match command {
            Command::View { reply, .. } if self.views.len() >= VIEWS_MAX => {
                let _ = reply.send(Err(Error::Refused(Refusal::Overloaded)));
            }
            Command::View { view, reply } => {
                core.handle(now, Input::View(view.clone()));
                self.views.push((view, now, reply));
            }
            Command::Procedure { procedure, reply } => {
                self.procedures.insert(core.start_procedure(now, procedure), reply);
            }
            Command::List { from, limit, level, within, reply } => {
                self.lists.insert(core.list(from, limit, level, now + within), reply);
            }
        }
    }

    /// Answers the commands that have a result. A caller may have stopped waiting.
    pub(super) fn finish(&mut self, core: &mut Node, now: Time) {
        for (view, submitted, reply) in std::mem::take(&mut self.views) {
            match core.view_outcome(&view, now.since(submitted)) {
                Some(result) => drop(reply.send(result)),
                None => self.views.push((view, submitted, reply)),
            }
        }
        for (id, result) in core.finished_procedures() {
            self.procedures.remove(&id).map(|reply| reply.send(result));
        }
        self.procedures.retain(|id, reply| reply.is_closed().then(|| core.cancel_procedure(*id)).is_none());
        for (id, result) in core.finished_lists() {
            self.lists.remove(&id).map(|reply| reply.send(result));
        }
    }
}

const VIEWS_MAX: usize = 64;
