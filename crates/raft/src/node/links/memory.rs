//! Links between the nodes of one process, with partitions for tests.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use quorate_core::NodeId;

use super::{Inbox, Links};
use crate::types::envelope::Envelope;
use crate::types::error::StartError;

/// An in-process network for tests and benchmarks. Clones share the network.
///
/// Messages arrive immediately, in order and without encoding. See the example on [`Node`](crate::Node).
///
/// `Register` is from the example on [`StateMachine`](crate::StateMachine).
///
/// ```
/// # use quorate_raft::state_machine::RestoreError;
/// # use quorate_raft::state_machine::Bytes;
/// # use quorate_raft::StateMachine;
/// # #[derive(Default)]
/// # struct Register(Bytes);
/// # impl StateMachine for Register {
/// #     type Command = Bytes;
/// #     type Response = Bytes;
/// #     fn apply(&mut self, batch: Vec<Bytes>) -> Vec<Bytes> {
/// #         batch.into_iter().map(|value| std::mem::replace(&mut self.0, value)).collect()
/// #     }
/// #     fn snapshot(&self) -> Bytes { self.0.clone() }
/// #     fn restore(&mut self, data: Bytes) -> Result<(), RestoreError> { self.0 = data; Ok(()) }
/// # }
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use std::sync::Arc;
/// use quorate_raft::config::Draws;
/// use quorate_raft::links::MemoryHub;
/// use quorate_raft::storage::Memory;
/// use quorate_raft::{Config, Node};
///
/// let hub = MemoryHub::new();
/// let start = async |id: u64| {
///     let config = Config::new(id).members([(1, "one"), (2, "two")]);
///     let storage = Memory::new(u128::from(id));
///     let links = Arc::new(hub.links(id));
///     Node::start_with(config, storage, Register::default(), links, Draws::random()?).await
/// };
/// let (one, _two) = (start(1).await?, start(2).await?);
/// one.propose("first").await?;
///
/// hub.isolate(2);
/// assert!(one.propose("second").await.is_err(), "one of two voters is no quorum");
/// # Ok(()) }
/// ```
#[derive(Clone, Default)]
pub struct MemoryHub(Arc<Mutex<Table>>);

#[derive(Default)]
struct Table {
    inboxes: BTreeMap<NodeId, Inbox>,
    /// Blocked directions, as (from, to).
    cut: BTreeSet<(NodeId, NodeId)>,
    isolated: BTreeSet<NodeId>,
    sent: u64,
}

/// One node's end of a [`MemoryHub`].
#[derive(Clone, Debug)]
pub struct MemoryLinks {
    hub: MemoryHub,
    node: NodeId,
}

impl MemoryHub {
    /// Creates an empty hub.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the links for `node`.
    pub fn links(&self, node: impl Into<NodeId>) -> MemoryLinks {
        MemoryLinks { hub: self.clone(), node: node.into() }
    }

    /// Drops messages from `from` to `to`. The reverse direction is unaffected.
    #[doc(alias = "partition")]
    pub fn cut(&self, from: impl Into<NodeId>, to: impl Into<NodeId>) {
        self.lock().cut.insert((from.into(), to.into()));
    }

    /// Drops all messages from and to `node`.
    pub fn isolate(&self, node: impl Into<NodeId>) {
        self.lock().isolated.insert(node.into());
    }

    /// Undoes every [`cut`](Self::cut) and [`isolate`](Self::isolate).
    pub fn heal(&self) {
        let mut table = self.lock();
        table.cut.clear();
        table.isolated.clear();
    }

    /// The number of messages sent, including dropped ones.
    pub fn sent(&self) -> u64 {
        self.lock().sent
    }

    fn lock(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Links for MemoryLinks {
    fn start(&self, inbox: Inbox) -> Result<(), StartError> {
        let mut table = self.hub.lock();
        if table.inboxes.contains_key(&self.node) {
            return Err(StartError::Transport(format!("node {} is already running on this hub", self.node)));
        }
        table.inboxes.insert(self.node, inbox);
        Ok(())
    }

    fn sends_from_any_thread(&self) -> bool {
        true
    }

    fn send(&self, to: NodeId, envelope: Envelope) -> Result<(), Box<Envelope>> {
        let mut table = self.hub.lock();
        table.sent += 1;
        let lost = table.isolated.contains(&self.node)
            || table.isolated.contains(&to)
            || table.cut.contains(&(self.node, to));
        let inbox = if lost { None } else { table.inboxes.get(&to).cloned() };
        drop(table);
        if let Some(inbox) = inbox {
            // A full inbox counts as message loss.
            let _ = inbox.deliver(self.node, envelope);
        }
        Ok(())
    }

    fn stop(&self) {
        self.hub.lock().inboxes.remove(&self.node);
    }
}

impl fmt::Debug for MemoryHub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let table = self.lock();
        f.debug_struct("MemoryHub")
            .field("nodes", &table.inboxes.keys())
            .field("cut", &table.cut)
            .field("isolated", &table.isolated)
            .finish()
    }
}
