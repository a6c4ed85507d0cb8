//! Starts each kind of service in its safe form.

use std::sync::Arc;

use quorate_core::{InvalidConfig, Schema};
use quorate_raft::client::{Server, ServerConfig, Service};
use quorate_raft::{Node, StateMachine};

use super::config::group_of;
use super::directory::Kind;
use super::node::{Resources, blocking};
use super::registry::{Admission, Slot};
use super::{Cluster, Error};

/// Each method starts this node's part of a service. All nodes must start the same services under the same names.
///
/// A name has 1 to 64 lower-case ASCII letters, digits, `-` and `_`. It identifies the service's data, so neither it nor its kind can change. Dropping
/// a future stops what it started, which releases its files soon after.
impl Cluster {
    /// Starts a key-value store with its data on disk. Its first calls wait for the other nodes, within their timeout.
    ///
    /// ```
    /// use quorate::Cluster;
    ///
    /// async fn set_mode(cluster: &Cluster) -> Result<(), Box<dyn std::error::Error>> {
    ///     let kv = cluster.kv("kv").await?; // Once in each process. Keep the handle.
    ///     kv.put("config/mode", "fast").await?;
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Config`] for a name that is invalid or in use. [`Error::Start`] if its files cannot be used.
    #[cfg(feature = "kv-redb")]
    #[cfg_attr(docsrs, doc(cfg(feature = "kv-redb")))]
    pub async fn kv(&self, name: &str) -> Result<quorate_kv::Member, Error> {
        use quorate_kv::{Member, Store};

        let (slot, resources, config) = self.admit_group(name, "kv").await?;
        let path = resources.directory.path.join(format!("{name}.redb"));
        let cache_bytes = self.config.cache_bytes;
        let store = blocking(move || Store::open_healing(path, cache_bytes)).await?;
        let mut store = store.map_err(|error| slot.failed(error))?.with_monotonic_revisions();
        if let Some(bytes) = self.config.history_bytes {
            store = store.with_history_bytes_max(bytes);
        }
        if let Some(age) = self.config.history_age {
            store = store.with_history_age(age);
        }
        let log = resources.directory.log.group(config.group);
        let server = ServerConfig::default().with_admin();
        let member = Member::start_with(config, log, Arc::clone(&resources.transport), store, server).await;
        let member = member.map_err(|error| slot.failed(error))?;
        slot.with_group(member.node()).fill(member.clone(), (), |member| has_data(member.node())).await?;
        self.handles.add_kv(name, &member);
        Ok(member)
    }

    /// Starts a Raft node with your state machine, which must have an [exact](Schema::exact) or strict schema, and serves its clients.
    ///
    /// ```
    /// use quorate::Cluster;
    /// use quorate::raft::client::Queryable;
    /// use quorate::raft::state_machine::{ApplyContext, Schema, SerdeStateMachine};
    ///
    /// #[derive(Default, serde::Serialize, serde::Deserialize)]
    /// struct Counter {
    ///     total: u64,
    /// }
    ///
    /// impl SerdeStateMachine for Counter {
    ///     type Command = u32;
    ///     type Response = u64;
    ///     const SCHEMA: Schema = Schema::exact();
    ///     fn apply(&mut self, amount: u32, _: &ApplyContext) -> u64 {
    ///         self.total = self.total.saturating_add(amount.into());
    ///         self.total
    ///     }
    /// }
    ///
    /// impl Queryable for Counter {
    ///     type Query = ();
    ///     type Answer = u64;
    ///     fn query(&self, (): ()) -> u64 {
    ///         self.total
    ///     }
    /// }
    ///
    /// async fn add_five(cluster: &Cluster) -> Result<u64, Box<dyn std::error::Error>> {
    ///     let counter = cluster.raft("counter", Counter::default()).await?;
    ///     Ok(counter.propose(5_u32).await?)
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Config`] for a lenient schema or a name that is invalid or in use. [`Error::Start`] if its data cannot be used.
    pub async fn raft<S: Service>(&self, name: &str, machine: S) -> Result<Node<S>, Error> {
        require_strict(machine.schema())?;
        let (slot, resources, config) = self.admit_group(name, "raft").await?;
        let log = resources.directory.log.group(config.group);
        let node = Node::start(config, log, machine, Arc::clone(&resources.transport)).await;
        let node = node.map_err(|error| slot.failed(error))?;
        let server =
            Server::start(&node, ServerConfig::default().with_admin()).map_err(|error| slot.failed(error))?;
        slot.with_group(&node).fill(node.clone(), server, has_data).await?;
        self.handles.add_raft(name, &node);
        Ok(node)
    }

    /// Starts the node's sharded service, whose schema must be exact or strict. Each range has three replicas, or `size` if that is less.
    /// That number cannot change.
    ///
    /// # Errors
    ///
    /// As for [`raft`](Self::raft). A node has at most one sharded service.
    #[cfg(feature = "sharded")]
    #[cfg_attr(docsrs, doc(cfg(feature = "sharded")))]
    pub async fn sharded<S: quorate_sharded::Shard>(
        &self,
        name: &str,
    ) -> Result<quorate_sharded::Client<S>, Error> {
        self.sharded_with(name, |_| {}).await
    }

    /// Like [`sharded`](Self::sharded), after `change` has changed its settings, such as `colocation` or `replicas`.
    ///
    /// # Errors
    ///
    /// As for [`sharded`](Self::sharded).
    #[cfg(feature = "sharded")]
    #[cfg_attr(docsrs, doc(cfg(feature = "sharded")))]
    pub async fn sharded_with<S: quorate_sharded::Shard>(
        &self,
        name: &str,
        change: impl FnOnce(&mut quorate_sharded::Config),
    ) -> Result<quorate_sharded::Client<S>, Error> {
        require_strict(S::SCHEMA)?;
        let mut config = quorate_sharded::Config::new(self.node_id(), quorate_raft::Seed::default());
        config.raft = self.config.raft(self.node_id(), 0);
        if let Some(seed) = &mut config.raft.seed {
            // The service has an autopilot of its own, unless `tune` has changed this one.
            let untuned = super::Config { tune: |_| {}, ..super::Config::clone(&self.config) };
            let untuned_seed = untuned.raft(self.node_id(), 0).seed;
            if seed.autopilot == untuned_seed.and_then(|seed| seed.autopilot) {
                seed.autopilot = None;
            }
        }
        config.call_timeout = config.call_timeout.max(config.raft.election_timeout_max.saturating_mul(5));
        config.down_after = config.down_after.max(config.call_timeout);
        config.replicas = self.config.size.min(3);
        config.remote_admin = true;
        config.await_restore = self.config.await_restore;
        change(&mut config);
        let resources = self.resources().await?;
        let kind = Kind { name: Kind::SHARDED, group: Some(config.first_group) };
        let stored =
            resources.directory.groups_with_data().into_iter().filter(|group| kind.owns(*group)).count();
        let (slot, may_bootstrap) = self.admit(&resources, name, kind, stored > 0).await?;
        if let Some(seed) = &mut config.raft.seed {
            // A sharded service is restored while it runs, so it must form first.
            seed.may_bootstrap = (seed.may_bootstrap && may_bootstrap) || config.await_restore;
        }
        let server = quorate_sharded::Server::<S>::start(
            config,
            resources.directory.log.group(0),
            Arc::clone(&resources.transport),
        )
        .await;
        let server = server.map_err(|error| slot.failed(error))?;
        let client = server.client();
        let has_data = move |server: &quorate_sharded::Server<S>| {
            stored > 1 || !super::Handle::status(server).ranges.is_empty()
        };
        slot.fill(server, (), has_data).await?;
        self.handles.add_sharded(name, &client);
        Ok(client)
    }

    /// Starts the node's replica of a service registry.
    ///
    /// # Errors
    ///
    /// As for [`raft`](Self::raft). A node has at most one registry.
    #[cfg(feature = "discovery")]
    #[cfg_attr(docsrs, doc(cfg(feature = "discovery")))]
    pub async fn discovery(&self, name: &str) -> Result<quorate_discovery::Discovery, Error> {
        use quorate_discovery::{Discovery, registry};

        let (slot, resources, config) = self.admit_group(name, "discovery").await?;
        let log = resources.directory.log.group(config.group);
        let server = registry::Server::start(config, log, Arc::clone(&resources.transport)).await;
        let server = server.map_err(|error| slot.failed(error))?;
        let admin = Server::admin_only(server.raft()).map_err(|error| slot.failed(error))?;
        let discovery = Discovery::new(server.client());
        let node = server.raft().clone();
        slot.with_group(&node).fill(server, admin, |server| has_data(server.raft())).await?;
        self.handles.add_raft(name, &node);
        Ok(discovery)
    }

    /// **Deletes** this node's data of a service that the program no longer starts, unless that is the sharded one. It does nothing if
    /// there is none, so the call can stay in a program that never starts that service. Make it before the services start.
    ///
    /// After a recovery, use `quorate-admin delete-service` instead. If this process starts the service after it has deleted
    /// data, the service joins its peers but does not start empty, unless it is in [`adding`](super::Config::adding).
    ///
    /// # Cancel safety
    ///
    /// If the call is interrupted, repeat it.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] for a name that is invalid or in use, or [`Error::Start`] if the disk fails. `Error::Config`
    /// also if a recovery or restore has left the only copy on this node, unless the name is in [`removing`](super::Config::removing).
    pub async fn delete_service(&self, name: &str) -> Result<(), Error> {
        let resources = self.resources().await?;
        let service = name.to_owned();
        let kind = Kind { name: "delete_service", group: None };
        // Holding the name keeps the service from starting during the deletion.
        let _slot = self
            .registry
            .claim(name, Admission { kind, bootstrap_ban: None, is_added: false, is_removed: false })?;
        let group = group_of(name)?;
        let is_only_copy = {
            let resources = Arc::clone(&resources);
            blocking(move || resources.directory.has_only_recovered_copy(group)).await?
        };
        InvalidConfig::require(
            !is_only_copy || self.config.removing.contains(&service),
            "service",
            name,
            "another, because a recovery or restore has left its only copy on this node; to lose that data, list it in `removing`",
        )?;
        let deleted = blocking(move || resources.directory.delete(&service)).await?;
        deleted.map_err(|error| Error::start(format!("the deletion of the service `{name}`"), error))
    }

    /// Admits a service that is one Raft group, and returns that group's config.
    pub(super) async fn admit_group<'a>(
        &'a self,
        name: &'a str,
        kind: &'static str,
    ) -> Result<(Slot<'a>, Arc<Resources>, quorate_raft::Config), Error> {
        let group = group_of(name)?;
        let resources = self.resources().await?;
        let kind = Kind { name: kind, group: Some(group) };
        let is_stored = resources.directory.groups_with_data().contains(&group);
        let (slot, may_bootstrap) = self.admit(&resources, name, kind, is_stored).await?;
        let mut config = self.config.raft(self.node_id(), group);
        if let Some(seed) = &mut config.seed {
            seed.may_bootstrap &= may_bootstrap;
        }
        Ok((slot, resources, config))
    }
}

pub(super) fn has_data(node: &Node<impl StateMachine>) -> bool {
    node.status().durable > 0
}

pub(super) fn require_strict(schema: Schema) -> Result<(), InvalidConfig> {
    let allowed = "`Schema::exact()`, so that an upgrade cannot drop stored fields";
    InvalidConfig::require(schema.is_strict(), "SCHEMA", format_args!("lenient"), allowed)
}
