//! The engine on Tokio: its event loop, its links, and the procedures that need its storage.

mod admin;
mod backup;
pub(crate) mod driver;
pub(crate) mod feed;
mod handle;
pub mod links;
mod proposals;
mod reads;
pub mod recovery;
mod sessions;
pub(crate) mod stop;

use std::fmt;
use std::hash::{Hash, Hasher};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use quorate_core::{Fingerprint, NodeId, Schema, Time};
use quorate_driver::handle::Observer;
use quorate_driver::{Driver, simulation};
use quorate_transport::Transport;
use tokio::sync::watch;
use tokio::task::spawn_blocking;

use self::driver::seed::{self, Seeding};
use self::driver::{Findings, Gauge, Opened, Quota, RaftHost, Running};
use self::feed::buffer::Buffer;
use self::links::{Links, TransportGroups};
pub use self::sessions::Session;
use self::sessions::Sessions;
use self::stop::{Stop, StopReason};
use crate::engine::status::Availability;
use crate::engine::{Applier, Engine, Event, Status};
use crate::storage::{Damage, HealthCheck, Recovered, Storage, StorageClaim, StorageError};
use crate::types::config::{Config, Draws};
use crate::types::error::{SettingError, StartError};
use crate::types::membership::Configuration;
use crate::types::read_token::ReadToken;
use crate::types::seed::Doubt;
use crate::types::state_machine::StateMachine;
use crate::types::state_machine::interceptor::Interceptor;

/// A Raft consensus node running on Tokio. Clones are handles to the same node.
///
/// Any member accepts proposals and linearizable reads; a follower forwards them to the leader. The timeouts
/// in [`Config`] bound the wait for consensus and for snapshots. They cover a slow `apply` only with
/// [`Config::apply_on_thread`].
/// [`shutdown`](Node::shutdown), or dropping the last handle, stops the node and releases its storage.
///
/// One node of a durable three-node counter. Run it on each host with that host's ID:
///
#[cfg_attr(all(feature = "typed", feature = "wal"), doc = "```no_run")]
#[cfg_attr(not(all(feature = "typed", feature = "wal")), doc = "```ignore")]
/// use std::sync::Arc;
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
///     let config = Config::new(id).members([(1, "db1:7000"), (2, "db2:7000"), (3, "db3:7000")]);
///     let cluster = ClusterId::from_name("orders-prod")?;
///     let transport = Arc::new(Endpoint::builder(cluster, id.into()).bind(&format!("db{id}:7000")).await?);
///     let node = Node::start(config, Log::open_healing("data")?, Counter::default(), transport).await?;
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
pub struct Node<S: StateMachine>(Arc<Shared<S>>);

struct Shared<S: StateMachine> {
    node: NodeId,
    driver: Arc<Driver<RaftHost<S>>>,
    seeding: Option<Seeding>,
    published: Observer<Status, Event>,
    token: Arc<Mutex<ReadToken>>,
    #[cfg_attr(not(feature = "typed"), allow(dead_code))]
    was_ready: Arc<AtomicBool>,
    command_bytes_max: usize,
    proposal_timeout: Duration,
    change_timeout: Duration,
    uses_time: bool,
    schema: Schema,
    #[cfg(feature = "typed")]
    term_at_start: Option<crate::types::entry::Term>,
    sessions: Sessions,
    quota: Arc<Quota>,
    reads: Gauge,
    findings: Arc<Findings>,
    #[cfg_attr(not(feature = "typed"), allow(dead_code))]
    feed: Arc<Buffer>,
    /// The transport and the group, for a server. Weak, so that a stopped node releases the transport.
    #[cfg_attr(not(feature = "typed"), allow(dead_code))]
    endpoint: AssertUnwindSafe<Option<(Weak<dyn Transport>, u64)>>,
    _claim: StorageClaim,
}

impl<S: StateMachine> Node<S> {
    /// Starts a node. See the [example](Node). Nodes that are given the same `transport` share it, if each has its own
    /// [`Config::group`](Config::group()).
    ///
    /// `machine` is the initial state. A stored snapshot is restored into it before this returns. Later
    /// commands are applied once they are known to be committed, and [`read`](Node::read) waits for them.
    /// Byte limits in `config` are lowered to fit the transport and the storage.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future stops any tasks that it started.
    ///
    /// # Errors
    ///
    /// [`StartError`]. Nothing is left running.
    pub async fn start(
        config: Config,
        storage: impl Storage,
        machine: S,
        transport: Arc<dyn Transport>,
    ) -> Result<Self, StartError> {
        if transport.local().node != config.node {
            let value = format!("{} (the transport's is {})", config.node, transport.local().node);
            return Err(rejected(SettingError::new("node", "must equal the transport's node ID", value)));
        }
        let links = TransportGroups::new(transport)?.links(config.group);
        Self::start_with(config, storage, machine, Arc::new(links), Draws::random()?).await
    }

    /// Starts a node with explicit [`Links`] and random values. See the [example](TransportGroups).
    ///
    /// Use it with [`TransportGroups`], for custom links, and in tests.
    /// `draws.boot` must be new for this node and group.
    ///
    /// # Cancel safety
    ///
    /// As for [`start`](Node::start).
    ///
    /// # Errors
    ///
    /// As for [`start`](Node::start).
    pub async fn start_with(
        config: Config,
        storage: impl Storage,
        machine: S,
        links: Arc<dyn Links>,
        draws: Draws,
    ) -> Result<Self, StartError> {
        Self::start_intercepted(config, storage, machine, links, draws, None).await
    }

    /// For `quorate-harness` only.
    #[doc(hidden)]
    pub async fn start_intercepted(
        mut config: Config,
        mut storage: impl Storage,
        machine: S,
        links: Arc<dyn Links>,
        draws: Draws,
        interceptor: Option<Box<dyn Interceptor<S>>>,
    ) -> Result<Self, StartError> {
        config.snapshot_on_thread &= !simulation::is_active();
        // Only an empty node is refused for this, so that it does not keep a member from restarting.
        let repeated = config.repeated.take();
        config.check().map_err(rejected)?;
        let seed_links = seed::check(&config, links.as_ref())?;
        fit(&mut config, links.message_bytes_max(), storage.entry_bytes_max()).map_err(rejected)?;
        if !links.supports_envelopes() {
            tracing::warn!("these links keep the cluster in format 1; see `Links::supports_envelopes`");
            config.format_version = 1;
        }
        let claim = storage.claim()?;
        let (storage, recovered) = recover(Box::new(storage)).await?;
        config.quarantine |= storage.check.as_ref().and_then(HealthCheck::healer).is_some();
        let snapshot = recovered.snapshot.as_ref().map_or(0, |snapshot| snapshot.last.index);
        if recovered.latest_membership().is_none() && storage.damage.is_none() {
            repeated
                .map_or_else(|| crate::node::links::addresses::check_config(links.as_ref(), &config), Err)?;
        } else if let Some(error) = repeated {
            tracing::error!(node = %config.node, %error, "invalid member list; using the ID's last address");
        }
        #[cfg(feature = "typed")]
        let term_at_start = last_own_term(&recovered);
        let core = Engine::new(config.clone(), recovered, draws.boot, draws.seed, Time::ZERO)?;
        let (uses_time, schema, has_codec) =
            (machine.uses_time(), machine.schema(), machine.response_codec().is_some());
        let mut applier = stop::guarded(|| Applier::new(machine)).map_err(StopReason::into_start_error)?;
        (*applier.interceptor, applier.session_bytes_max) = (interceptor, config.session_bytes_max);
        let endpoint = links.transport_links().map(|links| (Arc::downgrade(links.transport()), config.group));
        let Running { driver, published, token, was_ready, quota, feed, findings } =
            driver::start(&config, core, storage, applier, links)?;
        let driver = Arc::new(driver);
        let seeding = seed_links.and_then(|links| Seeding::start(&config, Arc::clone(&driver), &links));
        let mut prefix = Fingerprint::default();
        (config.node, draws.boot, draws.seed).hash(&mut prefix);
        let node = Self(Arc::new(Shared {
            node: config.node,
            driver,
            seeding,
            published,
            token,
            was_ready,
            command_bytes_max: config.command_bytes_max,
            proposal_timeout: config.proposal_timeout,
            change_timeout: config.change_timeout,
            uses_time,
            schema,
            #[cfg(feature = "typed")]
            term_at_start,
            sessions: Sessions {
                has_codec,
                prefix: prefix.finish(),
                opened: 0.into(),
                timeout: config.session_timeout,
                max: config.sessions_max as u64,
            },
            quota,
            reads: Gauge::new(config.reads_max),
            findings,
            feed,
            endpoint: AssertUnwindSafe(endpoint),
            _claim: claim,
        }));
        node.wait(|status| status.applied >= snapshot || status.availability == Availability::Quarantined)
            .await
            .map_err(StopReason::into_start_error)?;
        Ok(node)
    }

    /// This node's ID.
    pub fn id(&self) -> NodeId {
        self.0.node
    }

    /// The node's current status, or its last one if it has stopped.
    pub fn status(&self) -> Status {
        self.0.published.status()
    }

    /// Subscribes to the status. Rapid changes may be coalesced. The channel closes when the node stops.
    pub fn watch(&self) -> watch::Receiver<Status> {
        let mut status = self.0.published.receiver().clone();
        // Changes are signalled only while there is a subscriber.
        status.mark_changed();
        status
    }

    /// Waits until the status satisfies `until`. Use `tokio::time::timeout` to limit the wait.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    ///
    /// # Errors
    ///
    /// The [`StopReason`], if the node stops first.
    pub async fn wait(&self, until: impl FnMut(&Status) -> bool) -> Result<Status, StopReason> {
        let mut status = self.0.published.receiver().clone();
        if let Ok(status) = simulation::in_order(status.wait_for(until)).await {
            return Ok(*status);
        }
        Err(self.stopped().await)
    }

    /// Waits until the node has stopped and released its storage, and returns the reason.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has no effect.
    pub async fn stopped(&self) -> StopReason {
        StopReason::of(self.0.driver.stopped().await)
    }

    /// Stops the node and waits until it has released its storage.
    ///
    /// A leader first transfers leadership, which takes at most about `election_timeout_max`. New proposals
    /// fail with [`NotRunning`](crate::ProposeError::NotRunning). Those that have not reached the state machine when the node
    /// stops fail with [`Stopped`](crate::ProposeError::Stopped), an unknown outcome. A running storage call or apply is
    /// awaited for up to 10 s.
    ///
    /// For a planned restart, use [`shutdown_when_safe`](crate::handle::Replicated::shutdown_when_safe), which first waits until
    /// the cluster can spare the node.
    ///
    /// # Cancel safety
    ///
    /// The node stops even if the future is dropped, once it was polled.
    pub async fn shutdown(&self) -> StopReason {
        StopReason::of(self.0.driver.shutdown().await)
    }

    /// Why a node with a [`Seed`](crate::Seed) had not formed or joined a cluster at its last search. `None` while it
    /// is ready.
    pub fn doubt(&self) -> Option<Doubt> {
        self.0.seeding.as_ref()?.doubt().filter(|_| self.status().availability != Availability::Ready)
    }

    /// The names of the stored fields whose data this process has dropped, or whose backups are still kept; at most 64.
    /// See [`Event::FieldsDropped`].
    pub fn dropped_fields(&self) -> Vec<String> {
        self.0.findings.lock().dropped_fields.iter().cloned().collect()
    }

    /// The number of peer messages dropped because the [`Inbox`](crate::Inbox) was full.
    pub fn messages_dropped(&self) -> u64 {
        self.0.driver.inbox().messages_dropped()
    }

    /// The number of pending proposals and reads, across all handles.
    pub fn waiting(&self) -> usize {
        self.0.reads.used() + if self.is_stopping() { 0 } else { self.0.quota.count() }
    }
}

/// What a server for clients needs.
#[cfg(feature = "typed")]
impl<S: StateMachine> Node<S> {
    pub(crate) fn feed(&self) -> &Arc<Buffer> {
        &self.0.feed
    }

    pub(crate) fn endpoint(&self) -> Option<(Arc<dyn Transport>, u64)> {
        self.0.endpoint.as_ref().and_then(|(transport, group)| Some((transport.upgrade()?, *group)))
    }

    pub(crate) fn session_timeout(&self) -> Duration {
        self.0.sessions.timeout
    }

    pub(crate) fn was_ready(&self) -> bool {
        self.0.was_ready.load(std::sync::atomic::Ordering::Relaxed)
    }

    /// For `quorate-kv` only. Identifies the restore or forced recovery that has left this node as the only voter.
    #[doc(hidden)]
    pub async fn recovery_id(&self) -> Option<u64> {
        let (lineage, _) = self.ask(driver::Request::Lineage).await.ok()?;
        let is_alone = self.local_members().await.ok()?.voters().eq([self.id()]);
        lineage.last().filter(|_| is_alone && lineage.len() > 1).map(|instance| instance.0.get())
    }

    /// For `quorate-kv` only. Whether a recovered cluster took a command in the last term before this start.
    #[doc(hidden)]
    pub async fn had_served_since_recovery(&self) -> Result<bool, crate::types::error::ReadError> {
        // The log must be replayed first.
        self.read(|_| ()).await?;
        let stamped = self.ask(driver::Request::StampedTerm).await;
        Ok(Some(stamped.map_err(|_| crate::types::error::ReadError::Stopped)?) == self.0.term_at_start)
    }
}

impl<S: StateMachine> Clone for Node<S> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<S: StateMachine> fmt::Debug for Node<S> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Node").field(&self.status()).finish()
    }
}

impl<S: StateMachine> Drop for Shared<S> {
    fn drop(&mut self) {
        // Only an explicit shutdown waits for a leadership transfer.
        self.driver.inbox().stop(Stop::Shutdown);
    }
}

impl StopReason {
    /// For `quorate-kv` only. The error of a start that this stop has ended.
    #[doc(hidden)]
    pub fn into_start_error(self) -> StartError {
        match self {
            Self::Storage(error) => StartError::Storage(error),
            Self::Misconfigured(problem) => problem.into(),
            reason => StartError::Restore(reason.to_string()),
        }
    }
}

/// Logs the value of an invalid setting, for which [`StartError::Config`] has no room.
fn rejected(error: SettingError) -> StartError {
    tracing::error!("the node did not start: invalid Raft config: {error}");
    StartError::Config(error.into())
}

/// Lowers the size limits to fit the links and the storage.
fn fit(config: &mut Config, message_bytes_max: usize, entry_bytes_max: usize) -> Result<(), SettingError> {
    let room = message_bytes_max.saturating_sub(MESSAGE_OVERHEAD_BYTES);
    let field = "command_bytes_max";
    if room == 0 {
        let value = format!("{} with a limit of {message_bytes_max}", config.command_bytes_max);
        return Err(SettingError::new(field, "needs a transport message limit above 16 KiB", value));
    }
    if entry_bytes_max == 0 {
        let value = format!("{} with a limit of 0", config.command_bytes_max);
        return Err(SettingError::new(field, "needs a storage entry limit above zero", value));
    }
    config.configuration_bytes_max = config.configuration_bytes_max.min(entry_bytes_max);
    if let Some(first) = &config.bootstrap {
        let addresses: usize = config.addresses.values().map(String::len).sum();
        if Configuration::of_voters(first).stored_bytes_max() + addresses > config.configuration_bytes_max {
            tracing::warn!("the member list is too large for a log entry in format 2; using format 1");
            config.format_version = 1;
        }
    }
    config.entry_bytes_max = entry_bytes_max.min(room);
    config.command_bytes_max = config.command_bytes_max.min(entry_bytes_max);
    for limit in
        [&mut config.command_bytes_max, &mut config.append_bytes_max, &mut config.snapshot_chunk_bytes]
    {
        *limit = (*limit).min(room);
    }
    Ok(())
}

/// Recovers the storage, on the blocking pool if it blocks. A thread would keep a simulation from replaying.
async fn recover(storage: Box<dyn Storage>) -> Result<(Opened, Recovered), StartError> {
    let blocks = storage.blocks() && !simulation::is_active();
    let work = move || catch_unwind(AssertUnwindSafe(|| open(storage)));
    let found = if blocks { spawn_blocking(work).await } else { Ok(work()) };
    match found {
        Ok(Ok(found)) => Ok(found?),
        Ok(Err(_)) => Err(StorageError::Failed("Storage::recover panicked".to_owned()).into()),
        Err(_) => Err(StorageError::Failed("the runtime was shut down".to_owned()).into()),
    }
}

/// The term of the last entry. `None` if a restore or a recovery has left that entry, so it may be the old cluster's.
#[cfg(feature = "typed")]
fn last_own_term(recovered: &Recovered) -> Option<crate::types::entry::Term> {
    let latest = Configuration::from_membership(recovered.latest_membership()?).ok()?;
    let is_untouched = latest.changes.is_empty() && latest.version == recovered.last;
    (!is_untouched).then(|| recovered.terms.last().map_or(recovered.before_first.term, |run| run.term))
}

/// A corrupt log that heals yields an empty state, with the identity that it has recorded.
fn open(mut storage: Box<dyn Storage>) -> Result<(Opened, Recovered), StorageError> {
    let error = match storage.recover() {
        Ok(recovered) => {
            return Ok((Opened { check: storage.health_check(), storage, damage: None }, recovered));
        }
        Err(error) => error,
    };
    let cause = error.corrupt_data().map(str::to_owned);
    let check = cause.as_ref().and_then(|_| storage.health_check());
    let recorded = check.as_ref().and_then(HealthCheck::healer).and_then(|(log, group)| log.identity(group));
    let (cause, (identity, voters)) = cause.zip(recorded).ok_or(error)?;
    let (damage, hard_state) = (Some(Damage::LogFailed(cause, Some(voters))), identity.replacement(0));
    Ok((Opened { storage, check, damage }, Recovered { hard_state, ..Recovered::default() }))
}

/// Space reserved in a message for headers and for a snapshot chunk's configuration.
const MESSAGE_OVERHEAD_BYTES: usize = 16 << 10;
