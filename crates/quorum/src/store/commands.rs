//! Procedures and key listings that wait for the state machine.

use std::collections::BTreeMap;

use quorate_core::{NodeId, Time};
use tokio::sync::oneshot::Sender;

use crate::node::Node;
use crate::replication::scan::listing::{Keys, Wanted};
use crate::types::error::Error;
use crate::types::procedure::{Completed, Procedure, ProcedureError, ProcedureId};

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
    Procedure {
        procedure: Procedure,
        reply: Reply<Completed, ProcedureError>,
    },
    List {
        wanted: Wanted,
        within: std::time::Duration,
        reply: Reply<Keys>,
    },
}

#[derive(Default)]
pub(super) struct Commands {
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
            Command::Procedure { procedure, reply } => {
                self.procedures.insert(core.start_procedure(now, procedure), reply);
            }
            Command::List { wanted, within, reply } => {
                self.lists.insert(core.list(wanted, now + within), reply);
            }
        }
    }

    /// Answers the commands that have a result. A caller may have stopped waiting.
    pub(super) fn finish(&mut self, core: &mut Node) {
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
