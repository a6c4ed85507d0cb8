//! Starts a node: checks its config, recovers its storage and starts its tasks.

use std::hash::{Hash, Hasher};
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use quorate_core::{Fingerprint, Time};
use quorate_driver::simulation;
use quorate_transport::Transport;
use tokio::task::spawn_blocking;

use super::driver::seed::{self, Seeding};
use super::driver::{self, Opened, ReadLimit};
use super::links::{Links, TransportGroups, addresses};
use super::logging::{Origin, log};
use super::read_clock::ReadClock;
use super::sessions::Sessions;
use super::stop::{self, StopReason};
use super::{AnyNode, Node};
use crate::engine::status::Availability;
use crate::engine::{AnyApplier, Applier, ApplyError, Engine};
use crate::storage::{Damage, HealthCheck, Recovered, Storage, StorageError};
use crate::types::config::{Config, Draws};
use crate::types::error::{SettingError, StartError};
use crate::types::membership::Configuration;
use crate::types::state_machine::StateMachine;
use crate::types::state_machine::interceptor::Interceptor;

/// # Starting
impl<S: StateMachine> Node<S> {
    /// Starts a node; [`Node`] shows a whole program. Nodes that are given the same `transport` share it, if each has its own
    /// [`Config::group`](Config::group()).
    ///
    /// `machine` is the initial state. A stored snapshot is restored into it before this returns. Later
    /// commands are applied once they are known to be committed, and [`read`](Node::read) waits for them.
    /// Byte limits in `config` are lowered to fit the transport and the storage.
    ///
    /// ```
    /// use std::{error::Error, sync::Arc};
    /// use quorate_raft::storage::Storage;
    /// use quorate_raft::{Config, Node, StateMachine};
    /// use quorate_transport::Transport;
    ///
    /// /// Starts node 1 of three. In production, `log` is `Log::open_healing("data")?`.
    /// async fn start<S: StateMachine>(
    ///     log: impl Storage,
    ///     machine: S,
    ///     transport: Arc<dyn Transport>,
    /// ) -> Result<Node<S>, Box<dyn Error>> {
    ///     let members = [(1, "db1:7000"), (2, "db2:7000"), (3, "db3:7000")];
    ///     Ok(Node::start(Config::new(1).members(members), log, machine, transport).await?)
    /// }
    /// ```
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
        let links = transport_links(&config, transport)?;
        Self::start_intercepted(config, storage, machine, links, Draws::random()?, None).await
    }

    /// Starts a node with explicit [`Links`] and random values. See the [example](super::links::TransportGroups).
    ///
    /// Use it with [`TransportGroups`](super::links::TransportGroups), for custom links, and in tests.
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
        config: Config,
        storage: impl Storage,
        machine: S,
        links: Arc<dyn Links>,
        draws: Draws,
        interceptor: Option<Box<dyn Interceptor<S>>>,
    ) -> Result<Self, StartError> {
        let applier = Box::new(move || Ok(Applier::new(machine)?.into_any(interceptor)));
        let any = start(config, Box::new(storage), applier, links, draws).await?;
        Ok(Self { any, machine: PhantomData })
    }
}

/// Wraps the user's state machine. It reads the state machine's database, so it runs only after the storage is claimed.
type NewApplier = Box<dyn FnOnce() -> Result<Box<AnyApplier>, ApplyError> + Send>;

/// The links of the config's group on a transport.
fn transport_links(config: &Config, transport: Arc<dyn Transport>) -> Result<Arc<dyn Links>, StartError> {
    if transport.local().node != config.node {
        let value = format!("{} (the transport's is {})", config.node, transport.local().node);
        return Err(rejected(config, SettingError::new("node", "must equal the transport's node ID", value)));
    }
    Ok(Arc::new(TransportGroups::new(transport)?.links(config.group)))
}

/// The future is boxed, because the crate that polls an `async fn` compiles its body.
fn start(
    config: Config,
    storage: Box<dyn Storage>,
    applier: NewApplier,
    links: Arc<dyn Links>,
    draws: Draws,
) -> BoxFuture<'static, Result<Arc<AnyNode>, StartError>> {
    Box::pin(run(config, storage, applier, links, draws))
}

async fn run(
    mut config: Config,
    mut storage: Box<dyn Storage>,
    applier: NewApplier,
    links: Arc<dyn Links>,
    draws: Draws,
) -> Result<Arc<AnyNode>, StartError> {
    config.snapshot_on_thread &= !simulation::is_active();
    // Only an empty node is refused for this, so that it does not keep a member from restarting.
    let repeated = config.repeated.take();
    config.check().map_err(|error| rejected(&config, error))?;
    let seed_links = seed::check(&config, links.as_ref())?;
    fit(&mut config, links.message_bytes_max(), storage.entry_bytes_max())
        .map_err(|error| rejected(&config, error))?;
    if !links.supports_envelopes() {
        log!(warn, config, "these links keep the cluster in format 1; see `Links::supports_envelopes`");
        config.format_version = 1;
    }
    let claim = storage.claim()?;
    let (storage, recovered) = recover(storage).await?;
    config.quarantine |= storage.check.as_ref().and_then(HealthCheck::healer).is_some();
    let snapshot = recovered.snapshot.as_ref().map_or(0, |snapshot| snapshot.last.index);
    if recovered.latest_membership().is_none() && storage.damage.is_none() {
        if let Some(error) = repeated {
            return Err(error.into());
        }
        addresses::check_config(links.as_ref(), &config)?;
        if let Some(links) = &seed_links {
            seed::check_dial(&config, links)?;
        }
    } else if let Some(error) = repeated {
        log!(error, config, %error, "invalid member list; using the ID's last address");
    }
    #[cfg(feature = "typed")]
    let term_at_start = last_own_term(&recovered);
    let core = Engine::new(config.clone(), recovered, draws.boot, draws.seed, Time::ZERO)?;
    let mut applier = stop::guarded(applier).map_err(StopReason::into_start_error)?;
    applier.state.session_bytes_max = config.session_bytes_max;
    let uses_time = applier.uses_time();
    let schema = applier.state.facts.schema;
    let transcoder = applier.state.facts.transcoder.filter(|transcoder| transcoder.schema.is_exact());
    let has_codec = applier.state.facts.has_response_codec;
    #[cfg(feature = "typed")]
    let endpoint = links.transport_links().map(|links| (Arc::downgrade(links.transport()), config.group));
    let running = driver::start(&config, core, storage, applier, links)?;
    let driver = Arc::new(running.driver);
    let seeding = seed_links.and_then(|links| Seeding::start(&config, Arc::clone(&driver), &links));
    // Session IDs must differ between nodes, and between the starts of one node.
    let mut prefix = Fingerprint::default();
    (config.node, draws.boot, draws.seed).hash(&mut prefix);
    let node = Arc::new(AnyNode {
        node: config.node,
        origin: Origin::of(&config),
        driver,
        seeding,
        service: Default::default(),
        published: running.published,
        token: running.token,
        #[cfg(feature = "typed")]
        was_ready: running.was_ready,
        command_bytes_max: config.command_bytes_max,
        proposal_timeout: config.proposal_timeout,
        change_timeout: config.change_timeout,
        uses_time,
        schema,
        exact_version: transcoder.map_or(0, |transcoder| transcoder.version),
        #[cfg(feature = "typed")]
        ignored_fields: Default::default(),
        #[cfg(feature = "typed")]
        term_at_start,
        sessions: Sessions {
            has_codec,
            prefix: prefix.finish(),
            opened: 0.into(),
            timeout: config.session_timeout,
            max: config.sessions_max as u64,
        },
        quota: running.quota,
        reads: ReadLimit::new(config.reads_max),
        read_clock: ReadClock::new(config.heartbeat_interval),
        findings: running.findings,
        no_leader: running.no_leader,
        #[cfg(feature = "typed")]
        commits_versions_manually: config.manual_version_commit,
        #[cfg(feature = "typed")]
        feed: running.feed,
        #[cfg(feature = "typed")]
        endpoint: AssertUnwindSafe(endpoint),
        _claim: claim,
    });
    // The caller must not see the initial state in place of the stored snapshot.
    node.wait(|status| status.applied >= snapshot || status.availability == Availability::Quarantined)
        .await
        .map_err(StopReason::into_start_error)?;
    Ok(node)
}

/// Logs the value of an invalid setting, for which [`StartError::Config`] has no room.
fn rejected(config: &Config, error: SettingError) -> StartError {
    log!(error, config, "the node did not start: invalid Raft config: {error}");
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
            log!(warn, config, "the member list is too large for a log entry in format 2; using format 1");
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
    if is_untouched {
        return None;
    }
    Some(recovered.terms.last().map_or(recovered.before_first.term, |run| run.term))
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
    let damage = Some(Damage::LogFailed(cause, Some(voters)));
    let hard_state = identity.replacement(0);
    Ok((Opened { storage, check, damage }, Recovered { hard_state, ..Recovered::default() }))
}

/// Space reserved in a message for headers and for a snapshot chunk's configuration.
const MESSAGE_OVERHEAD_BYTES: usize = 16 << 10;
