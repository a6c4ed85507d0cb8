use std::fmt;
use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};

use quorate_core::NodeId;
use quorate_transport::Transport;
use tokio::task::JoinSet;

use crate::seeds::panics::text;

/// The startup context of one process incarnation, passed to [`Program::start`](super::Program::start).
#[doc(alias = "incarnation")]
pub struct Boot {
    /// This node's ID.
    pub node: NodeId,
    /// The IDs of all nodes, including this one.
    pub nodes: Vec<NodeId>,
    /// The incarnation number: 0 on the first start.
    pub life: u64,
    /// The node's transport. Each incarnation gets a new one, with a new boot ID.
    pub transport: Arc<dyn Transport>,
    /// The seed for the node's randomness. It differs between incarnations.
    pub seed: u64,
    pub(super) tasks: Tasks,
}

/// The tasks of one incarnation.
#[derive(Clone, Default)]
pub(super) struct Tasks(Arc<Mutex<JoinSet<()>>>);

impl Boot {
    /// Spawns a task that is aborted when the node crashes. The report of a panic in it names the node.
    ///
    /// Tasks spawned by other means outlive the crash, without a network. They must exit when the node's
    /// handle is dropped, and [`Program::crash`](super::Program::crash) must cut them off from durable state.
    ///
    /// # Panics
    ///
    /// If called outside the simulation's runtime.
    pub fn spawn(&self, task: impl Future<Output = ()> + Send + 'static) {
        self.tasks.spawn(Box::pin(task));
    }
}

impl Tasks {
    /// It takes a box, because Tokio's task code is compiled again for each type of future.
    fn spawn(&self, task: Pin<Box<dyn Future<Output = ()> + Send>>) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).spawn(task);
    }

    /// Reaps finished tasks and returns the first panic message.
    pub(super) fn panicked(&self) -> Option<String> {
        let mut tasks = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        while let Some(ended) = tasks.try_join_next() {
            if let Some(panic) = ended.err().filter(tokio::task::JoinError::is_panic) {
                return Some(text(panic.into_panic().as_ref()));
            }
        }
        None
    }

    pub(super) fn abort(&self) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).abort_all();
    }
}

impl fmt::Debug for Boot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Boot").field("node", &self.node).field("life", &self.life).finish_non_exhaustive()
    }
}
