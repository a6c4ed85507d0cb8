//! The engine on Tokio: its event loop, its links, and the procedures that need its storage.
//!
//! A proposal takes this path:
//!
//! 1. `proposals` encodes the command on the caller's task, and sends it to the engine's task.
//! 2. `driver` gives it to the engine, and carries out the engine's outputs.
//! 3. `driver::disk` appends and syncs the entry, while `links` carries it to the peers.
//! 4. Once the entry is committed, `driver::applier` applies it on the state machine's task, and answers the
//!    caller.

// Rustdoc lists the methods of `Node` in the order of these modules. The blank lines keep rustfmt from
// sorting them.
mod start;

mod proposals;
mod reads;

mod lifecycle;
mod sessions;

mod admin;
mod backup;

mod any;
pub(crate) mod driver;
pub(crate) mod feed;
mod handle;
pub mod links;
mod logging;
mod no_leader;
mod read_clock;
pub mod recovery;
pub(crate) mod stop;
#[cfg(feature = "typed")]
mod typed_state;

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

pub(crate) use self::any::AnyNode;
#[cfg(feature = "typed")]
pub(crate) use self::proposals::{Prepared, prepare, prepare_canonical, propose_urgent, response};
#[cfg(feature = "typed")]
pub(crate) use self::reads::downcast;
pub use self::sessions::Session;
use crate::types::state_machine::StateMachine;

/// A Raft consensus node running on Tokio. Clones are handles to the same node.
///
/// Any member accepts proposals and linearizable reads; a follower forwards them to the leader. The timeouts
/// in [`Config`](crate::Config) bound the wait for consensus and for snapshots. They cover a slow `apply`
/// only with [`Config::apply_on_thread`](crate::Config::apply_on_thread). [`shutdown`](Node::shutdown), or
/// dropping the last handle, stops the node and releases its storage.
///
/// One node of a durable three-node counter. Run it on each host with that host's ID:
///
#[cfg_attr(all(feature = "typed", feature = "wal"), doc = "```no_run")]
#[cfg_attr(not(all(feature = "typed", feature = "wal")), doc = "```ignore")]
/// use std::sync::Arc;
/// use quorate_net::tls::{Secret, Tls};
/// use quorate_net::{ClusterId, Endpoint};
/// use quorate_raft::{ApplyContext, Config, Handle, Log, Node, SerdeStateMachine};
///
/// #[derive(Default, serde::Serialize, serde::Deserialize)]
/// struct Counter {
///     total: u64,
/// }
///
/// impl SerdeStateMachine for Counter {
///     type Command = u32;
///     type Response = u64;
///     fn apply(&mut self, amount: u32, _: &ApplyContext) -> u64 {
///         self.total = self.total.saturating_add(amount.into());
///         self.total
///     }
/// }
///
/// async fn run(id: u64) -> Result<(), Box<dyn std::error::Error>> {
///     let members = [(1, "db1:7000"), (2, "db2:7000"), (3, "db3:7000")];
///     let config = Config::new(id).members(members);
///     let cluster = ClusterId::from_name("orders-prod")?;
///     let address = format!("db{id}:7000");
///     let tls = Tls::with_secret(&Secret::new(std::env::var("SECRET")?)?)?;
///     let transport = Arc::new(Endpoint::builder(cluster, id.into()).bind_tls(&address, &tls).await?);
///     let log = Log::open_healing("data")?;
///     let node = Node::start(config, log, Counter::default(), transport).await?;
///     node.wait(|status| status.leader.is_some()).await?;
///
///     let total = node.propose(5u32).await?;
///     assert!(node.read(|counter| counter.total).await? >= total);
///     Err(Handle::stopped(&node).await.into()) // Serve the other nodes until a failure.
/// }
/// ```
///
/// [`Handle::health`](crate::Handle::health) is its readiness check. The manual covers
/// [operations](crate::manual::operations), and [testing](crate::manual::testing) without sockets or files.
#[doc(alias("consensus", "leader election", "replicated log"))]
pub struct Node<S: StateMachine> {
    pub(crate) any: Arc<AnyNode>,
    /// Invariant in `S`, because the downcasts need the exact type that the node was started with.
    machine: PhantomData<fn(S) -> S>,
}

#[cfg(feature = "typed")]
impl<S: StateMachine> Node<S> {
    /// For `quorate-kv` only. Identifies the restore or forced recovery that has left this node as the only
    /// voter.
    #[doc(hidden)]
    pub async fn recovery_id(&self) -> Option<u64> {
        let (lineage, _) = self.any.ask(driver::Request::Lineage).await.ok()?;
        let is_alone = self.local_members().await.ok()?.voters().eq([self.id()]);
        let was_recovered = lineage.len() > 1;
        if !is_alone || !was_recovered {
            return None;
        }
        lineage.last().map(|instance| instance.0.get())
    }

    /// For `quorate-kv` only. Whether a recovered cluster took a command in the last term before this start.
    #[doc(hidden)]
    pub async fn had_served_since_recovery(&self) -> Result<bool, crate::types::error::ReadError> {
        // The log must be replayed first.
        self.any.read_barrier().await?;
        let stamped = self.any.ask(driver::Request::StampedTerm).await;
        Ok(Some(stamped.map_err(|_| crate::types::error::ReadError::Stopped)?)
            == self.any.typed.term_at_start)
    }
}

impl<S: StateMachine> Node<S> {
    /// As [`Config::log_span`](crate::Config::log_span).
    #[doc(hidden)]
    pub fn log_span(&self) -> tracing::Span {
        self.any.origin.span()
    }
}

impl<S: StateMachine> Clone for Node<S> {
    fn clone(&self) -> Self {
        Self { any: Arc::clone(&self.any), machine: PhantomData }
    }
}

impl<S: StateMachine> fmt::Debug for Node<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Node").field(&self.status()).finish()
    }
}
