//! Starts a node: checks its config, recovers its storage and starts its tasks.

mod effective_config;

use std::hash::{Hash, Hasher};
use std::marker::PhantomData;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use futures_util::future::BoxFuture;
use quorate_core::{Fingerprint, Schema};
use quorate_driver::simulation;
use quorate_transport::Transport;
use tokio::task::spawn_blocking;

use self::effective_config::{check_first_configuration, fit_to_environment};
use super::any::Sessions;
use super::driver::seed::{self, Seeding};
use super::driver::{self, Opened, ReadLimit};
use super::links::{Links, TransportGroups, TransportLinks, addresses};
use super::logging::{Origin, log};
use super::read_clock::ReadClock;
use super::stop::{self, StopReason};
#[cfg(feature = "typed")]
use super::typed_state::TypedState;
use super::{AnyNode, Node};
use crate::engine::status::Availability;
use crate::engine::{AnyApplier, Applier, ApplyError, Engine};
use crate::storage::{Damage, HealthCheck, Recovered, Storage, StorageError};
use crate::types::config::{Config, Draws, InvalidConfig};
use crate::types::error::{StartError, UnusableAddress};
use crate::types::state_machine::StateMachine;
use crate::types::state_machine::interceptor::Interceptor;

/// # Starting
impl<S: StateMachine> Node<S> {
    /// Starts a node; [`Node`] shows a whole program. Nodes that are given the same `transport` share it, if
    /// each has its own [`Config::group`](Config::group()).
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

    /// Starts a node with explicit [`Links`] and random values. See the
    /// [example](super::links::TransportGroups).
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

/// Wraps the user's state machine. It reads the state machine's database, so it runs only after the storage
/// is claimed.
type NewApplier = Box<dyn FnOnce() -> Result<Box<AnyApplier>, ApplyError> + Send>;

/// The links of the config's group on a transport.
fn transport_links(config: &Config, transport: Arc<dyn Transport>) -> Result<Arc<dyn Links>, StartError> {
    if transport.local().node != config.node {
        let allowed = format!("the transport's node ID, {}", transport.local().node);
        return Err(InvalidConfig::new("node", config.node.get(), allowed).into());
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

/// Runs the phases of a start. The checks that need no storage come first, and the node sends nothing before
/// the last check.
async fn run(
    mut config: Config,
    mut storage: Box<dyn Storage>,
    applier: NewApplier,
    links: Arc<dyn Links>,
    draws: Draws,
) -> Result<Arc<AnyNode>, StartError> {
    // 1. Check the config, before a mistake in it can touch the storage. A repeated ID must not keep a member
    //    from restarting, so
    // that error waits until the storage shows whether the node is empty.
    let repeated = config.repeated.take();
    config.check()?;
    let seed_links = seed::check(&config, links.as_ref())?;

    // 2. Recover the storage. The claim comes first, because a recovery may write.
    fit_to_environment(&mut config, links.as_ref(), storage.as_ref())?;
    let claim = storage.claim()?;
    let (storage, recovered) = recover(storage).await?;
    let snapshot = recovered.snapshot.as_ref().map_or(0, |snapshot| snapshot.last.index);

    // 3. Check the addresses. An empty node has no others, but a member finds its peers in its log.
    let is_empty = recovered.latest_membership().is_none() && storage.damage.is_none();
    if is_empty {
        check_addresses(&config, repeated, links.as_ref(), seed_links.as_ref())?;
        check_first_configuration(&config)?;
    } else if let Some(error) = repeated {
        log!(error, config, %error, "invalid member list; using the ID's last address");
    }

    // 4. Load the state machine. Another node's storage is refused before the database is read.
    Engine::check_storage(&config, &recovered)?;
    #[cfg(feature = "typed")]
    let typed = TypedState::new(&config, &recovered, links.as_ref());
    let applier = stop::guarded(applier).map_err(StopReason::into_start_error)?;
    let machine = MachineFacts::of(&applier);

    // 5. Start the engine and the tasks. The seed's task calls the driver, and dropping the node stops them all.
    let running = driver::start(&config, recovered, storage, applier, links, draws)?;
    let driver = Arc::new(running.driver);
    let seeding = seed_links.and_then(|links| Seeding::start(&config, Arc::clone(&driver), &links));
    let node = Arc::new(AnyNode {
        node: config.node,
        origin: Origin::of(&config),
        driver,
        seeding,
        service: Default::default(),
        published: running.published,
        token: running.token,
        was_ready: running.was_ready,
        feed: running.feed,
        command_bytes_max: config.command_bytes_max,
        proposal_timeout: config.proposal_timeout,
        change_timeout: config.change_timeout,
        uses_time: machine.uses_time,
        schema: machine.schema,
        exact_version: machine.exact_version,
        sessions: sessions(&config, &draws, &machine),
        quota: running.quota,
        reads: ReadLimit::new(config.reads_max),
        read_clock: ReadClock::new(config.heartbeat_interval),
        findings: running.findings,
        no_leader: running.no_leader,
        #[cfg(feature = "typed")]
        typed,
        _claim: claim,
    });

    // 6. Wait for the restore, because the caller must not see the initial state in place of the stored
    //    snapshot.
    node.wait(|status| status.applied >= snapshot || status.availability == Availability::Quarantined)
        .await
        .map_err(StopReason::into_start_error)?;
    Ok(node)
}

/// What the handles must know about the state machine, which moves to its own task.
struct MachineFacts {
    uses_time: bool,
    schema: Schema,
    exact_version: u32,
    has_response_codec: bool,
}

impl MachineFacts {
    fn of(applier: &AnyApplier) -> Self {
        let facts = &applier.state.facts;
        let exact = facts.transcoder.filter(|transcoder| transcoder.schema.is_exact());
        Self {
            uses_time: facts.uses_time,
            schema: facts.schema,
            exact_version: exact.map_or(0, |transcoder| transcoder.version),
            has_response_codec: facts.has_response_codec,
        }
    }
}

fn sessions(config: &Config, draws: &Draws, machine: &MachineFacts) -> Sessions {
    // Session IDs must differ between nodes, and between the starts of one node.
    let mut prefix = Fingerprint::default();
    (config.node, draws.boot, draws.seed).hash(&mut prefix);
    Sessions {
        has_codec: machine.has_response_codec,
        prefix: prefix.finish(),
        opened: 0.into(),
        timeout: config.session_timeout,
        max: config.sessions_max as u64,
    }
}

/// Checks that an empty node can reach its cluster. `repeated` is an ID that the member list gives two
/// addresses.
fn check_addresses(
    config: &Config,
    repeated: Option<UnusableAddress>,
    links: &dyn Links,
    seed_links: Option<&TransportLinks>,
) -> Result<(), StartError> {
    if let Some(error) = repeated {
        return Err(error.into());
    }
    addresses::check_config(links, config)?;
    if let Some(links) = seed_links {
        seed::check_dial(config, links)?;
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
