//! Starts a [`Store`]: recovers its storage, finds its cluster and spawns its task.

use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::{Either, select};
use quorate_core::{BootId, Checkable, InvalidConfig, Time};
use quorate_driver::Inbox;
use quorate_driver::handle::{ShutdownSignal, Task};
use quorate_driver::init::{Enrolment, Key, Service};
use quorate_driver::seed::require_dial;
use quorate_driver::simulation::{DiskStall, in_order};
use quorate_storage::Recovered;
use quorate_storage::error::StartError;
use quorate_storage::internal::driver::alarms::Events;
use quorate_storage::internal::{LOG_TARGET, Source, driver};
use tokio::sync::watch;

use super::storage::{OpenStorage, Recovery};
use super::{Builder, QUORUM_PROTOCOL};
use crate::node::catalog::{self, Catalog};
use crate::node::{Node, recovery};
use crate::store::address_book::AddressBook;
use crate::store::drain::Gate;
use crate::store::formation::{find_cluster, own_address};
use crate::store::host::{Protocols, StoreHost};
use crate::store::outlets::Outlets;
use crate::store::remote::CLIENT_PROTOCOL;
use crate::store::server::Server;
use crate::store::{Running, Shared, Store};
use crate::types::config::Start;
use crate::types::io::Input;
use crate::types::message::Message;
use crate::types::message::addresses::Addresses;
use crate::types::procedure::Sizing;
use crate::types::view::{Member, View};

/// What the search for the cluster leaves, beside the view in the configuration.
struct Found {
    addresses: Addresses,
    join: Join,
}

/// What a node with a seed needs to add itself.
#[derive(Clone, Copy)]
struct Join {
    member: Member,
    /// Whether the storage had no view.
    is_new: bool,
}

/// A node that has read its storage, and does not run yet.
struct Starting {
    builder: Builder,
    recovery: Recovery,
    enrolment: Option<Enrolment>,
    join: Join,
    outlets: Outlets,
    server: Arc<Server>,
    /// Where the handle finds the node.
    running: Arc<OnceLock<Running>>,
    overdue: watch::Sender<Option<String>>,
}

impl Starting {
    /// Only storage without a view needs the other nodes.
    fn must_search(&self) -> bool {
        self.join.is_new && self.enrolment.is_some()
    }

    async fn wait(mut self, shared: Shared) -> Result<Store, StartError> {
        let store = Store(Arc::new(shared));
        self.server.serve(&store);
        let found = self.search().await?;
        self.finish(found).await?;
        Ok(store)
    }

    /// A shutdown ends only the search. The later phases write on another thread, which would keep the storage.
    async fn search_until(mut self, shutdown: ShutdownSignal) -> Result<(), StartError> {
        let found = match select(pin!(shutdown.requested()), pin!(self.search())).await {
            Either::Left(_) => return Ok(()),
            Either::Right((found, _)) => found?,
        };
        self.finish(found).await
    }

    /// Puts the view with which new storage starts into the configuration, and whether it bootstraps or joins.
    async fn search(&mut self) -> Result<Found, StartError> {
        let join = self.join;
        let Builder { transport, protocol, seed, config, .. } = &mut self.builder;
        let (true, Some(seed), Some(enrolment)) = (join.is_new, seed, &self.enrolment) else {
            return Ok(Found { addresses: Addresses::default(), join });
        };
        let replicas = config.view.replicas;
        let cluster =
            find_cluster(transport, *protocol, seed, enrolment, join.member, replicas, &self.overdue).await?;
        config.view = cluster.view;
        config.start = cluster.start;
        Ok(Found { addresses: cluster.addresses, join })
    }

    async fn finish(self, found: Found) -> Result<(), StartError> {
        let Self { mut builder, recovery, enrolment, outlets, server, running, .. } = self;
        builder.check_sizes()?;
        let core = builder.build_node(recovery.metadata, found)?;
        let storage = builder.open_storage(recovery.cluster, recovery.used_keyspaces).await?;
        let driver = driver::builder::<StoreHost>(builder.config.node, builder.config.operations_max);
        let protocols = builder.register_protocols(driver.inbox(), &server)?;
        let view = outlets.view.subscribe();
        running.get_or_init(|| builder.spawn(driver, core, protocols, storage, outlets));
        if let Some(enrolment) = enrolment {
            tokio::spawn(report_members(enrolment, view));
        }
        Ok(())
    }
}

impl Builder {
    /// The order of the phases has these reasons:
    ///
    /// 1. The settings are checked first, because the search for the cluster can take long.
    /// 2. The storage comes before the view. A stored view lets the node restart while the others are down.
    /// 3. The sizes depend on the replication factor of that view.
    /// 4. The node is built before its hints are opened and its protocols are registered, so a node that refuses
    ///    its storage has changed nothing and receives no message.
    /// 5. The task is spawned last. No error can follow that, so a failed or cancelled start leaves nothing
    ///    running.
    ///
    /// If the node must search, the phases from the search on follow in a task, and their error stops the node.
    pub(super) async fn recover_and_start(self) -> Result<Store, StartError> {
        let (mut shared, mut starting) = self.prepare().await?;
        if !starting.must_search() {
            return starting.wait(shared).await;
        }
        // The caller gets the errors that need no peer.
        starting.builder.check_sizes()?;
        require_dial(&*starting.builder.transport)
            .map_err(|error| StartError::Formation(error.to_string()))?;
        // A `Cluster` reports a service that awaits `init`, and waits for it without a limit.
        if let (Some(seed), Some(_)) = (&mut starting.builder.seed, &starting.builder.service) {
            seed.timeout = Duration::MAX;
        }
        let server = Arc::clone(&starting.server);
        let stall = DiskStall::current();
        let node = starting.builder.config.node;
        shared.search = Some(Task::spawn(|shutdown| async move {
            let work = Box::pin(starting.search_until(shutdown));
            let result = match stall {
                Some(stall) => stall.scope(work).await,
                None => work.await,
            };
            if let Err(error) = &result {
                tracing::error!(target: LOG_TARGET, %node, %error, "the node has stopped before it joined a cluster");
            }
            result
        }));
        let store = Store(Arc::new(shared));
        server.serve(&store);
        Ok(store)
    }

    /// The phases before the search. Returns the parts of the handle too.
    async fn prepare(mut self) -> Result<(Shared, Starting), StartError> {
        driver::check_node(&*self.transport, self.config.node)?;
        self.check_seed()?;
        let recovery = self.recover_storage().await?;
        let outlets = Outlets::new(&self.config, recovery.metadata.store);
        // This comes first, because the cluster's view replaces the configured one.
        let overdue = watch::Sender::new(None);
        let shared = self.shared(&outlets, overdue.subscribe());
        let enrolment = self.enrolment();
        let join = self.use_stored_view(&recovery.metadata, enrolment.as_ref())?;
        let running = Arc::clone(&shared.running);
        let server = Arc::default();
        Ok((shared, Starting { builder: self, recovery, enrolment, join, outlets, server, running, overdue }))
    }

    fn shared(&self, outlets: &Outlets, overdue: watch::Receiver<Option<String>>) -> Shared {
        let config = &self.config;
        Shared {
            node: config.node,
            running: Arc::default(),
            search: None,
            overdue,
            gate: Gate::default(),
            observer: outlets.publisher.observer(),
            unfit: outlets.unfit.subscribe(),
            view: outlets.view.subscribe(),
            is_ready: outlets.is_ready.subscribe(),
            progress: outlets.progress.subscribe(),
            times: outlets.times.subscribe(),
            source: Source { local: *self.transport.local(), storage: self.storage.downgrade() },
            replicas_wanted: self.autopilot.map(|_| config.view.replicas),
            replicas_max: config.replicas_max(self.transport.body_max()),
            #[cfg(feature = "typed")]
            encodings: crate::store::typed::EncodingSettings::new(config, &self.self_describing_merges),
            keyspaces: config.keyspaces.clone(),
            operation_max: config.operation_max,
        }
    }

    /// Checks the settings before a long wait, and sets how a restored backup starts.
    fn check_seed(&mut self) -> Result<(), InvalidConfig> {
        let Some(seed) = &self.seed else { return Ok(()) };
        seed.check()?;
        let zone = "none; give `Config::for_node` a `Member` with the zone";
        InvalidConfig::require(seed.zone.is_none(), "seed.zone", &seed.zone, zone)?;
        let autopilot = "none, because only Raft uses it";
        InvalidConfig::require(seed.autopilot.is_none(), "seed.autopilot", seed.autopilot, autopilot)?;
        let priority = seed.leader_priority;
        InvalidConfig::require(
            priority == 0,
            "seed.leader_priority",
            priority,
            "0, because only Raft uses it",
        )?;
        self.config.check()?;
        // The search decides for empty storage. A restore is an act that creates a cluster.
        self.config.start = Start::Found;
        Ok(())
    }

    /// The part that a node with a seed has in `init`.
    fn enrolment(&self) -> Option<Enrolment> {
        let seed = self.seed.as_ref()?;
        let service = Service {
            key: Key::Store(self.protocol.get().into()),
            name: self.service.clone().unwrap_or_else(|| format!("store {}", self.protocol)),
            seed: seed.addresses.clone(),
            size: seed.size,
            may_bootstrap: seed.may_bootstrap,
            ban: self.bootstrap_ban,
        };
        Some(Enrolment::new(&self.transport, service))
    }

    /// Has a node with a seed start with its stored view, if it has one.
    fn use_stored_view(
        &mut self,
        metadata: &Recovered,
        enrolment: Option<&Enrolment>,
    ) -> Result<Join, StartError> {
        let member = self.config.own_member();
        let replicas = self.config.view.replicas;
        let mut stored = recovery::stored_view(metadata);
        if catalog::is_whole_backup(metadata) {
            // This node alone has the records, so it is the first member of a new cluster.
            stored = Some(View::new(replicas, [member]));
            self.config.start = Start::Found;
        }
        let join = Join { member, is_new: stored.is_none() };
        let Some(enrolment) = enrolment else {
            refuse_unknown_change(&self.config.view, stored.as_ref())?;
            return Ok(join);
        };
        if let Some(view) = stored {
            enrolment.note_data(view.nodes());
            self.config.view = view;
        }
        enrolment.publish();
        Ok(join)
    }

    /// Checks that the largest record fits in a message, also at the replication factor to which the
    /// autopilot will change.
    fn check_sizes(&self) -> Result<(), InvalidConfig> {
        let replicas = self.config.view.replicas.max(self.autopilot.unwrap_or(0));
        let needed = self.config.message_bytes_max(replicas);
        let room = self.transport.body_max();
        if needed <= room {
            return Ok(());
        }
        let reason = format!(
            "the largest record does not fit in a message (it needs {needed} bytes, `body_max` is {room}); lower it or \
             raise the transport's `body_max`"
        );
        Err(InvalidConfig::conflict("record_bytes_max", reason))
    }

    /// Builds the state machine, with all that it must know before its first input.
    fn build_node(&self, metadata: Recovered, mut found: Found) -> Result<Node, StartError> {
        let catalog = Catalog::read(&metadata);
        let boot = BootId::new(random()?);
        let mut core = Node::new(self.config.clone(), metadata, boot, random()?, Time::ZERO)?;
        self.join(&mut core, &found);
        core.store_catalog(&catalog);
        let Addresses(addresses) = core.addresses();
        addresses.append(&mut found.addresses.0);
        // The stored address of this node may be out of date.
        addresses.remove(&self.config.node);
        addresses.extend(own_address(&*self.transport).0);
        Ok(core)
    }

    fn register_protocols(
        &self,
        inbox: &Inbox<StoreHost>,
        server: &Arc<Server>,
    ) -> Result<Protocols, StartError> {
        let decode = |from, body| Ok(Input::Message { from, message: Message::decode(body)? });
        let (network, stop_checks) =
            driver::connect(Arc::clone(&self.transport), self.protocol, inbox, decode)?;
        let default = (self.protocol == QUORUM_PROTOCOL).then_some(CLIENT_PROTOCOL);
        let clients = match self.client_protocol.or(default) {
            Some(protocol) => {
                let registered = self.transport.register(protocol, server.clone());
                Some(registered.map_err(|error| StartError::Transport(error.to_string()))?)
            }
            None => None,
        };
        Ok(Protocols { network, stop_checks, clients })
    }

    /// Spawns the node's task.
    fn spawn(
        self,
        driver: quorate_driver::Builder<StoreHost>,
        mut core: Node,
        protocols: Protocols,
        storage: OpenStorage,
        outlets: Outlets,
    ) -> Running {
        let mut addresses = AddressBook::new(Arc::clone(&self.transport), self.protocol, self.seed);
        addresses.update(core.addresses());
        let events = Events::new(self.config.node, self.observer);
        let disk = storage.disk.shared.clone();
        let host = StoreHost::new(
            &core,
            protocols,
            storage.cluster,
            addresses,
            events,
            self.wall,
            self.liveness,
            disk,
            outlets,
        );
        Running {
            stop_checks: host.stop_checks.mailbox().clone(),
            hint_keyspace: storage.hint_keyspace,
            driver: driver.start(core, host, storage.disk),
        }
    }

    /// Has a node with a seed add itself to a cluster that lacks it.
    fn join(&self, core: &mut Node, found: &Found) {
        let Some(seed) = &self.seed else { return };
        if let Some(rises_to) = self.autopilot {
            core.start_autopilot(found.join.member, Sizing { size: seed.size, rises_to });
        } else {
            core.join(found.join.member, found.join.is_new);
        }
    }
}

/// The members would adopt a configured joint view without a vote, so two nodes could begin rival changes.
fn refuse_unknown_change(configured: &View, stored: Option<&View>) -> Result<(), InvalidConfig> {
    if configured.next.is_none() || stored.is_some_and(|stored| stored.epoch >= configured.epoch) {
        return Ok(());
    }
    let reason = "is a joint view, which would begin a change; give the node the cluster's first view, and change members \
                  with `add_node` or `remove_node`";
    Err(InvalidConfig::conflict("view", reason))
}

/// Tells `init` the store's members, until the node stops.
async fn report_members(enrolment: Enrolment, mut view: watch::Receiver<View>) {
    loop {
        enrolment.note_data(view.borrow_and_update().nodes());
        if in_order(view.changed()).await.is_err() {
            return;
        }
    }
}

fn random() -> Result<u64, StartError> {
    let random = quorate_driver::simulation::random().map_or_else(getrandom::u64, Ok);
    random.map_err(|error| StartError::Random(error.to_string()))
}
