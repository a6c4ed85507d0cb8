//! The leaderless store, which keeps its data outside the log.
//!
//! The store's own autopilot replaces lost members and follows `size`, so that works in a cluster without a
//! Raft service too.

mod companions;
mod file;
mod member;
mod presence;
mod report;
mod settings;

use std::sync::Arc;

use quorate_core::{InvalidConfig, NodeId};
use quorate_driver::init;
use quorate_operator::layout::LEADERLESS_FILE;
use quorate_operator::report::ErrorKind;
use quorate_quorum::view::{Member, Zone};
use quorate_quorum::{Config, Keyspace, KeyspaceId, Seed, Store};

use self::companions::Companions;
use self::file::StoreFile;
use self::member::Leaderless;
pub use self::settings::QuorumSettings;
use crate::cluster::admission::Admitted;
use crate::cluster::config::group_of;
use crate::cluster::kind::{Kind, Layout};
use crate::cluster::node::blocking;
use crate::cluster::{Cluster, Error};

/// # A leaderless store
impl Cluster {
    /// Starts the node's leaderless store, with these keyspaces. Each key of a new store has `size`
    /// replicas. That number rises with `size` to three, and further with
    /// [`raise_replicas`](Self::raise_replicas).
    ///
    /// A node keeps the zone with which it joined. `quorate-admin quorum` administers the store.
    ///
    /// It does not wait for the other nodes. A node without data then searches until it has found the store
    /// or [`init`](Self::init) has created it. The handle's calls wait for that within their timeout, and
    /// [`Store::ready`] waits without one.
    ///
    /// Its file is `NAME.quorum.redb`, and has a
    /// [journal](quorate_storage::RedbOptions::journal).
    ///
    /// A damaged file is renamed to `NAME.quorum.damaged`, and the node copies the data from its peers. While
    /// that file exists, the node forms no new store, and further damage is an error. So is damage to the
    /// only replica, or to the bytes that say what the file is.
    ///
    /// # Errors
    ///
    /// As for [`raft`](Self::raft). A node has at most one such store. [`Error::Start`] if two keyspaces have
    /// one ID, or if the node has records of a keyspace that is neither listed nor
    /// [retired](QuorumSettings::retire_keyspace).
    #[cfg_attr(docsrs, doc(cfg(feature = "redb")))]
    pub async fn quorum(
        &self,
        name: &str,
        keyspaces: impl IntoIterator<Item = (KeyspaceId, Keyspace)>,
    ) -> Result<Store, Error> {
        self.quorum_with(name, keyspaces, |_| {}).await
    }

    /// Like [`quorum`](Self::quorum), after `change` has changed the store's settings.
    ///
    /// ```
    /// use quorate::cluster::{Cluster, Error};
    /// use quorate::replication::quorum::{Keyspace, Store};
    ///
    /// /// An earlier version of the program also had the keyspace `carts`.
    /// async fn start(cluster: &Cluster) -> Result<Store, Error> {
    ///     let keyspaces = [("views".into(), Keyspace::COUNTER)];
    ///     cluster.quorum_with("shop", keyspaces, |it| it.retire_keyspace("carts")).await
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// As for [`quorum`](Self::quorum).
    #[cfg_attr(docsrs, doc(cfg(feature = "redb")))]
    pub async fn quorum_with(
        &self,
        name: &str,
        keyspaces: impl IntoIterator<Item = (KeyspaceId, Keyspace)>,
        change: impl FnOnce(&mut QuorumSettings),
    ) -> Result<Store, Error> {
        let mut member = Member::new(self.node_id());
        if let Some(zone) = &self.config.zone {
            member.zone = Zone::new(NodeId::from_name(zone).get() as u32);
        }
        let mut config = Config::for_node(member);
        // The limits of a record stay those of three replicas. The node's messages have room for that.
        config.view.replicas = self.config.size as u8;
        for (id, keyspace) in keyspaces {
            config = config.keyspace(id, keyspace);
        }
        let mut settings = QuorumSettings::new(config);
        change(&mut settings);
        self.start_quorum(name, settings).await
    }

    async fn start_quorum(&self, name: &str, settings: QuorumSettings) -> Result<Store, Error> {
        // The store has no Raft group, but its name follows the same rules.
        group_of(name)?;
        let resources = self.resources().await?;
        let path = resources.directory.path.join(format!("{name}{LEADERLESS_FILE}"));
        let size = self.config.size;
        let cache_bytes = self.config.cache_bytes;
        let opened = blocking(move || StoreFile::open(path, size > 1, cache_bytes)).await?;
        let mut file = opened.map_err(|error| Error::start(format!("the service `{name}`"), error))?;
        let layout = Layout { kind: Kind::QUORUM, group: None };
        let Admitted { slot, may_bootstrap, ban, backup } =
            self.admit(&resources, name, layout, file.has_data()).await?;
        let is_other_store =
            |(other, layout): &(String, Layout)| other != name && layout.kind == Kind::QUORUM;
        if let Some((other, _)) = self.registry.layouts().into_iter().find(is_other_store) {
            let allowed = format!("no leaderless store beside `{other}`, because a node has only one");
            return Err(InvalidConfig::new("service", name, allowed).into());
        }
        let transport = Arc::clone(&resources.transport);
        let mut seed = Seed::new(&self.config.seed, size);
        let is_restored = backup.is_some();
        let mut announcement = None;
        if file.has_data() || is_restored {
            announcement = Some(presence::announce(&*transport).map_err(|error| slot.failed(error))?);
        }
        if let Some(backup) = backup {
            if let Some(other) = presence::find_other(&*transport, &seed).await {
                return Err(slot.failed(format!(
                    "node {other} has this store or restores it too, so nothing was restored; stop all old nodes, and give the \
                     backup to only one node; for this node to join the other, erase its directory"
                )));
            }
            file = blocking(move || file.restore(backup)).await?.map_err(|error| slot.failed(error))?;
        }
        let markers = resources.directory.markers().map_err(|error| slot.failed(error))?;
        drop(resources);

        let has_data = file.has_data();
        let damaged = file.damaged();
        let ban = match ban {
            None if damaged.is_some() => Some(DAMAGED),
            ban => ban,
        };
        seed.may_bootstrap = may_bootstrap;
        let retired = match settings.retired(&file.recovered, &self.config.removing) {
            Ok(retired) => retired,
            Err(error) => return Err(self.fail_service(&slot, ErrorKind::StoredState, error.into()).await),
        };
        let clock = self.config.wall_clock.clone();
        let rises_to = settings.rises_to();
        let mut builder = Store::builder(Arc::clone(&transport), file.storage, settings.config);
        builder =
            builder.seed(seed).of_service(name, ban).autopilot(rises_to).wall_clock(move || clock.now());
        for keyspace in retired {
            builder = builder.retire_keyspace(keyspace);
        }
        let started = builder.start().await;
        let is_unconfirmed = has_data && !is_restored && markers.iter().all(|it| it.service != name);
        let store = match started {
            Ok(store) => store,
            Err(error) => {
                let error = match self.config.node {
                    Some(_) if is_unconfirmed => format!("{error} ({NOT_ERASED})").into(),
                    _ => error.into(),
                };
                return Err(self.fail_service(&slot, ErrorKind::Other, error).await);
            }
        };

        let companions = Companions::start(&store, &transport, announcement, damaged);
        if let Some(failure) = companions.failure() {
            store.shutdown().await;
            return Err(slot.failed(failure));
        }
        slot.fill(Arc::new(Leaderless {
            service: name.to_owned(),
            store: store.clone(),
            node: self.node_id(),
            size,
            searches: init::Services::of(&transport).ok(),
            transport: Arc::downgrade(&transport),
            companions,
        }))
        .await?;
        Ok(store)
    }
}

const DAMAGED: &str =
    "it has set a damaged file of this store aside; restore a backup, or delete that file to accept the loss";
const NOT_ERASED: &str =
    "a node that has run without `node` must be erased before it can take a lost one's place";
