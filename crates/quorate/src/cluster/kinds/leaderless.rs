//! Starts the leaderless store, which keeps its data outside the log.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use quorate_core::{InvalidConfig, NodeId};
use quorate_driver::handle::{Stop, Unhealthy, UnsafeToStop};
use quorate_replication::quorum::storage::{Redb, RedbOptions, Storage, StorageError};
use quorate_replication::quorum::view::Zone;
use quorate_replication::quorum::{Config, Keyspace, KeyspaceId, Member, Seed, Store, admin};

use crate::cluster::admission::Admitted;
use crate::cluster::config::group_of;
use crate::cluster::error::BoxError;
use crate::cluster::kind::{Kind, Layout};
use crate::cluster::node::blocking;
use crate::cluster::service::{History, Service};
use crate::cluster::{Cluster, Error, Handle, Replicated};

impl Cluster {
    /// Starts the node's leaderless store, with these keyspaces. Each key has three replicas, or `size` if that is less. A node keeps the
    /// zone with which it joined. `quorate-admin quorum` administers the store.
    ///
    /// Call it after the other services. Without data it waits until it has found the other nodes, for at most a day, so
    /// call it beside [`run`](Self::run) while you [add](crate::cluster::Config::adding) it.
    ///
    /// Its file is `NAME.quorum.redb`, and has a [journal](RedbOptions::journal).
    ///
    /// A damaged file is renamed to `NAME.quorum.damaged`, and the node copies the data from its peers. While that file exists, the node
    /// forms no new store, and further damage is an error. So is damage to the only replica, or to the bytes that say what the file is.
    ///
    /// # Errors
    ///
    /// As for [`raft`](Self::raft). A node has at most one such store. [`Error::Config`] if `await_restore` finds no restored file, or if
    /// the store has fewer replicas: add the nodes with the earlier `size`, and call `Store::set_replicas`, before you raise `size`.
    #[cfg_attr(docsrs, doc(cfg(feature = "redb")))]
    pub async fn quorum(
        &self,
        name: &str,
        keyspaces: impl IntoIterator<Item = (KeyspaceId, Keyspace)>,
    ) -> Result<Store, Error> {
        let mut member = Member::new(self.node_id());
        let size = self.config.size;
        if let Some(zone) = &self.config.zone {
            member.zone = Zone::new(NodeId::from_name(zone).get() as u32);
        }
        let mut config = Config::for_node(member);
        let replicas = size.min(3) as u8;
        config.view.replicas = replicas;
        config.keyspaces.extend(keyspaces);

        // The store has no Raft group, but its name follows the same rules.
        group_of(name)?;
        let shared = self.resources().await?;
        let path = shared.directory.path.join(format!("{name}.quorum.redb"));
        let damaged = path.with_extension(DAMAGED);
        let opened = blocking(move || open(&path, size > 1)).await?;
        let (storage, has_data) =
            opened.map_err(|error| Error::start(format!("the service `{name}`"), error))?;
        let was_damaged = damaged.exists();
        let await_restore = self.config.await_restore;
        let layout = Layout { kind: Kind::QUORUM, group: None };
        let Admitted { mut slot, may_bootstrap: may_form, .. } =
            self.admit(&shared, name, layout, has_data).await?;
        let is_marked = shared
            .directory
            .markers()
            .map_err(|error| slot.failed(error))?
            .iter()
            .any(|it| it.service == name);
        InvalidConfig::require(
            has_data || is_marked || !await_restore,
            "await_restore",
            true,
            format!("false until the file of `{name}` is restored"),
        )?;
        let transport = Arc::clone(&shared.transport);
        drop(shared);
        let mut seed = Seed::new(&self.config.seed, size);
        seed.may_bootstrap =
            (self.config.may_bootstrap || await_restore) && may_form && (has_data || !was_damaged);
        seed.timeout = Duration::from_secs(24 * 3600);
        let store = tokio::select! {
            biased;
            stop = self.stopped() => return Err(Error::Stopped(stop)),
            store = Store::builder(Arc::clone(&transport), storage, config).seed(seed).start() => store,
        };
        let store = store.map_err(|error| match self.config.node {
            Some(_) if has_data && !is_marked && !await_restore => {
                slot.failed(format!("{error} ({NOT_ERASED})"))
            }
            _ => slot.failed(error),
        })?;
        let stored = store.view().replicas;
        let checked = if stored < replicas {
            let allowed = format!("{stored}, until `Store::set_replicas` has raised that of `{name}`");
            Err(InvalidConfig::new("size", size, allowed).into())
        } else if was_damaged && stored == 1 {
            Err(slot.failed(format!(
                "{} had the only replica of its keys; restore a backup, or delete it to accept the loss",
                damaged.display()
            )))
        } else {
            admin::Server::start(&store, transport).map_err(|error| slot.failed(error))
        };
        let server = match checked {
            Ok(server) => server,
            Err(error) => {
                store.shutdown().await;
                return Err(error);
            }
        };
        slot.keep(server);
        slot.fill(Arc::new(Leaderless { store: store.clone(), node: self.node_id() })).await?;
        Ok(store)
    }
}

struct Leaderless {
    store: Store,
    node: NodeId,
}

#[async_trait]
impl Service for Leaderless {
    fn has_data(&self) -> bool {
        self.store.view().is_member(self.node)
    }

    fn health(&self) -> Result<(), Unhealthy> {
        self.store.health()
    }

    async fn members(&self) -> Result<Vec<NodeId>, BoxError> {
        Err(UNSUPPORTED.into())
    }

    async fn can_outlast_stop(&self) -> bool {
        false
    }

    async fn hand_over(&self) {}

    async fn reserve_stop(&self, time: Duration) -> Result<(), UnsafeToStop> {
        self.store.reserve_stop(time).await
    }

    async fn drain(&self) {}

    async fn shutdown(&self) -> Stop {
        Handle::shutdown(&self.store).await
    }

    async fn remove_member(&self, _: NodeId) -> Result<(), BoxError> {
        Err(UNSUPPORTED.into())
    }

    async fn back_up(&self, _: &Path, _: History) -> Result<(), BoxError> {
        Err(UNSUPPORTED.into())
    }

    async fn verify(&self) -> Result<(), BoxError> {
        Err(UNSUPPORTED.into())
    }
}

const UNSUPPORTED: &str = "this kind of service does not support the call";

/// Also returns whether the file has a member's or a restored state.
fn open(path: &Path, has_peers: bool) -> Result<(Redb, bool), BoxError> {
    let damaged = path.with_extension(DAMAGED);
    let open = || Redb::open_with(path, RedbOptions::default().journal(true));
    let storage = match open() {
        Err(error @ StorageError::Damaged { .. }) if has_peers && !damaged.exists() => {
            tracing::error!(%error, file = %damaged.display(), "setting a damaged store aside; check the disk, and delete the file later");
            fs::rename(path, &damaged)?;
            open()?
        }
        storage => storage?,
    };
    let has_data = storage.recover()?.states.iter().any(|(name, _)| name.0 < FIRST_DRIVER_STATE);
    Ok((storage, has_data))
}

const DAMAGED: &str = "damaged";
const NOT_ERASED: &str =
    "a node that has run without `node` must be erased before it can take a lost one's place";
/// A node that waits for its peers writes only states from this one on.
const FIRST_DRIVER_STATE: u16 = 0xff00;
