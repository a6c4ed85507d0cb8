//! View changes, procedures and key listings that wait for the state machine.

use std::collections::BTreeMap;

use quorate_core::{Core as _, NodeId, Time};
use tokio::sync::oneshot::Sender;

use crate::node::Node;
use crate::replication::scan::listing::Keys;
use crate::types::error::{Error, Refusal};
use crate::types::io::Input;
use crate::types::procedure::{Completed, Procedure, ProcedureError, ProcedureId};
use crate::types::view::View;

type Reply<T, E = Error> = Sender<Result<T, E>>;

/// A request other than an operation on one key.
pub(crate) enum Command {
    /// Asks for the known addresses of the members.
    Addresses {
        reply: Reply<BTreeMap<NodeId, String>>,
    },
    BackupContents {
        reply: Reply<crate::node::export::Contents>,
    },
    View {
        view: View,
        reply: Reply<()>,
    },
    Procedure {
        procedure: Procedure,
        reply: Reply<Completed, ProcedureError>,
    },
    List {
        from: quorate_storage::Key,
        limit: usize,
        level: crate::types::level::Level,
        within: std::time::Duration,
        reply: Reply<Keys>,
    },
}

#[derive(Default)]
pub(super) struct Commands {
    /// Each with the time of its submission.
    views: Vec<(View, Time, Reply<()>)>,
    procedures: BTreeMap<ProcedureId, Reply<Completed, ProcedureError>>,
    lists: BTreeMap<u64, Reply<Keys>>,
}

impl Commands {
    pub(super) fn start(&mut self, core: &mut Node, now: Time, command: Command) {
        match command {
            Command::Addresses { reply } => {
                let members = core.view().nodes();
                let known = core.addresses().0.iter().filter(|(node, _)| members.contains(node));
                let _ = reply.send(Ok(known.map(|(node, (_, address))| (*node, address.clone())).collect()));
            }
            Command::BackupContents { reply } => drop(reply.send(Ok(core.backup_contents()))),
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
        self.finish_procedures(core);
        for (id, result) in core.finished_lists() {
            if let Some(reply) = self.lists.remove(&id) {
                let _ = reply.send(result);
            }
        }
    }

    /// Answers the procedures that have ended, and cancels those whose callers have gone.
    fn finish_procedures(&mut self, core: &mut Node) {
        for (id, result) in core.finished_procedures() {
            if let Some(reply) = self.procedures.remove(&id) {
                let _ = reply.send(result);
            }
        }
        self.procedures.retain(|id, reply| {
            let is_abandoned = reply.is_closed();
            if is_abandoned {
                core.cancel_procedure(*id);
            }
            !is_abandoned
        });
    }
}

const VIEWS_MAX: usize = 64;
