//! Starts each kind of service in its safe form.

use std::sync::Arc;

use quorate_core::{InvalidConfig, Schema};
use quorate_raft::Node;
use quorate_raft::client::{Server, ServerConfig, Service};
#[cfg(feature = "redb")]
use quorate_replication::quorum;

use super::{Cluster, Error};

/// Each method starts this node's part of a service. All nodes must start the same services under the same names.
///
/// A name has 1 to 64 lower-case ASCII letters, digits, `-` and `_`. It identifies the service's data, so it cannot change. Dropping
/// a future stops what it started.
impl Cluster {
    /// Starts a key-value store with its data on disk. Its first calls wait for the other nodes, within their timeout.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] for a name that is invalid or in use, or [`Error::Start`].
    #[cfg(feature = "kv-redb")]
    #[cfg_attr(docsrs, doc(cfg(feature = "kv-redb")))]
    pub async fn kv(&self, name: &str) -> Result<quorate_kv::Member, Error> {
        use quorate_kv::{Member, Store};

        let (slot, shared) = (self.registry.claim(name)?, self.resources()?);
        let (path, cache_bytes) =
            (self.config.directory.join(format!("{name}.redb")), self.config.cache_bytes);
        let store = super::node::blocking(move || Store::open_healing(path, cache_bytes)).await?;
        let store = store.map_err(|error| slot.failed(error))?.with_monotonic_revisions();
        let (config, log) = (self.config.raft(self.node_id(), slot.group), shared.log.group(slot.group));
        let server = ServerConfig::default().with_admin();
        let member = Member::start_with(config, log, Arc::clone(&shared.transport), store, server).await;
        let member = member.map_err(|error| slot.failed(error))?;
        slot.fill(member.clone(), ()).await.map(|()| member)
    }

    /// Starts a Raft node with your state machine, which must have a [strict schema](Schema::strict), and serves its clients.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] for a lenient schema or a name that is invalid or in use, or [`Error::Start`].
    pub async fn raft<S: Service>(&self, name: &str, machine: S) -> Result<Node<S>, Error> {
        require_strict(machine.schema())?;
        let (slot, shared) = (self.registry.claim(name)?, self.resources()?);
        let (config, log) = (self.config.raft(self.node_id(), slot.group), shared.log.group(slot.group));
        let node = Node::start(config, log, machine, Arc::clone(&shared.transport)).await;
        let node = node.map_err(|error| slot.failed(error))?;
        let server =
            Server::start(&node, ServerConfig::default().with_admin()).map_err(|error| slot.failed(error))?;
        slot.fill(node.clone(), server).await.map(|()| node)
    }

    /// Starts the node's sharded service, whose schema must be strict. Each range has three replicas, or `size` if that is less.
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

    /// Like [`sharded`](Self::sharded), after `change` has changed its settings, such as `colocation` or `await_restore`.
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
        let (slot, shared) = (self.registry.claim(name)?, self.resources()?);
        let mut config = quorate_sharded::Config::new(self.node_id(), quorate_raft::Seed::default());
        config.raft = self.config.raft(self.node_id(), 0);
        (config.replicas, config.remote_admin) = (self.config.size.min(3), true);
        change(&mut config);
        let server =
            quorate_sharded::Server::<S>::start(config, shared.log.group(0), Arc::clone(&shared.transport))
                .await;
        let server = server.map_err(|error| slot.failed(error))?;
        let client = server.client();
        slot.fill(server, ()).await.map(|()| client)
    }

    /// Starts the node's leaderless store, with these keyspaces. Each key has three replicas, or `size` if that is less.
    ///
    /// On an empty directory it waits until it has found the other nodes, for at most ten minutes.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] for a name that is invalid or in use, or [`Error::Start`]. A node has at most one such store.
    #[cfg(feature = "redb")]
    #[cfg_attr(docsrs, doc(cfg(feature = "redb")))]
    pub async fn quorum(
        &self,
        name: &str,
        keyspaces: impl IntoIterator<Item = (quorum::KeyspaceId, quorum::Keyspace)>,
    ) -> Result<quorum::Store, Error> {
        let mut member = quorum::Member::new(self.node_id());
        if let Some(zone) = &self.config.zone {
            member.zone = quorum::view::Zone::new(quorate_core::NodeId::from_name(zone).get() as u32);
        }
        let mut config = quorum::Config::for_node(member);
        config.view.replicas = self.config.size.min(3) as u8;
        config.keyspaces.extend(keyspaces);
        let mut seed = quorum::Seed::new(&self.config.seed, self.config.size);
        seed.may_bootstrap = self.config.may_bootstrap;
        let (slot, transport) = (self.registry.claim(name)?, Arc::clone(&self.resources()?.transport));
        let path = self.config.directory.join(format!("{name}.quorum.redb"));
        let storage = super::node::blocking(move || quorum::storage::Redb::open(path)).await?;
        let storage = storage.map_err(|error| slot.failed(error))?;
        let store = tokio::select! {
            biased;
            stop = super::Handle::stopped(self) => return Err(Error::Stopped(stop)),
            store = quorum::Store::builder(transport, storage, config).seed(seed).start() => store,
        };
        let store = store.map_err(|error| slot.failed(error))?;
        slot.fill(store.clone(), ()).await.map(|()| store)
    }

    /// Starts the node's replica of a service registry.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] for a name that is invalid or in use, or [`Error::Start`]. A node has at most one registry.
    #[cfg(feature = "discovery")]
    #[cfg_attr(docsrs, doc(cfg(feature = "discovery")))]
    pub async fn discovery(&self, name: &str) -> Result<quorate_discovery::Discovery, Error> {
        let (slot, shared) = (self.registry.claim(name)?, self.resources()?);
        let (config, log) = (self.config.raft(self.node_id(), slot.group), shared.log.group(slot.group));
        let server =
            quorate_discovery::registry::Server::start(config, log, Arc::clone(&shared.transport)).await;
        let server = server.map_err(|error| slot.failed(error))?;
        let admin = Server::admin_only(server.raft()).map_err(|error| slot.failed(error))?;
        let discovery = quorate_discovery::Discovery::new(server.client());
        slot.fill(server, admin).await.map(|()| discovery)
    }
}

fn require_strict(schema: Schema) -> Result<(), InvalidConfig> {
    let allowed = "`Schema::strict()`, so that an upgrade cannot drop stored fields";
    InvalidConfig::require(schema.is_strict(), "SCHEMA", format_args!("lenient"), allowed)
}
