//! Starts the leaderless store, which keeps its data outside the log.

use std::path::Path;
use std::sync::Arc;

use quorate_core::{InvalidConfig, NodeId};
use quorate_replication::quorum::storage::{Redb, StorageError};
use quorate_replication::quorum::view::Zone;
use quorate_replication::quorum::{Config, Keyspace, KeyspaceId, Member, Seed, Store};

use super::error::BoxError;
use super::node::blocking;
use super::{Cluster, Error, Handle};

impl Cluster {
    /// Starts the node's leaderless store, with these keyspaces. Each key has three replicas, or `size` if that is less. A node keeps the
    /// zone with which it joined.
    ///
    /// Call it after the other services. Without data it waits until it has found the other nodes, for at most ten minutes.
    ///
    /// A damaged file is renamed to `NAME.quorum.damaged`, and the node copies the data from its peers. While that file exists, the node
    /// forms no new store, and further damage is an error.
    ///
    /// # Errors
    ///
    /// As for [`raft`](Self::raft), and [`Error::Config`] if the store has fewer replicas. Add the nodes with the earlier `size`, and call
    /// `Store::set_replicas`, before you raise `size`. A node has at most one such store.
    #[cfg_attr(docsrs, doc(cfg(feature = "redb")))]
    pub async fn quorum(
        &self,
        name: &str,
        keyspaces: impl IntoIterator<Item = (KeyspaceId, Keyspace)>,
    ) -> Result<Store, Error> {
        let (mut member, size) = (Member::new(self.node_id()), self.config.size);
        if let Some(zone) = &self.config.zone {
            member.zone = Zone::new(NodeId::from_name(zone).get() as u32);
        }
        let (mut config, replicas) = (Config::for_node(member), size.min(3) as u8);
        config.view.replicas = replicas;
        config.keyspaces.extend(keyspaces);

        let (shared, path) =
            (self.resources().await?, self.config.directory.join(format!("{name}.quorum.redb")));
        let is_stored = path.exists() || path.with_extension(DAMAGED).exists();
        let slot = self.admit(&shared, name, None, is_stored).await?;
        let transport = Arc::clone(&shared.transport);
        drop(shared);
        let (storage, was_damaged) =
            blocking(move || open(&path, size > 1)).await?.map_err(|error| slot.failed(error))?;
        let mut seed = Seed::new(&self.config.seed, size);
        seed.may_bootstrap =
            self.config.may_bootstrap && !was_damaged && (is_stored || !self.config.await_restore);
        let store = tokio::select! {
            biased;
            stop = self.stopped() => return Err(Error::Stopped(stop)),
            store = Store::builder(transport, storage, config).seed(seed).start() => store.map_err(|error| slot.failed(error))?,
        };
        let stored = store.view().replicas;
        if stored < replicas {
            store.shutdown().await;
            return Err(InvalidConfig::new(
                "size",
                size,
                format_args!("{stored}, until `Store::set_replicas` has raised that of `{name}`"),
            )
            .into());
        }
        slot.fill(store.clone(), |_| false).await.map(|()| store)
    }
}

/// Also returns whether a damaged file has been set aside, now or earlier.
fn open(path: &Path, has_peers: bool) -> Result<(Redb, bool), BoxError> {
    let damaged = path.with_extension(DAMAGED);
    match Redb::open(path) {
        Err(error @ StorageError::Damaged { .. }) if has_peers && !damaged.exists() => {
            tracing::error!(%error, file = %damaged.display(), "setting a damaged store aside; check the disk, and delete the file later");
            std::fs::rename(path, &damaged)?;
            Ok((Redb::open(path)?, true))
        }
        storage => Ok((storage?, damaged.exists())),
    }
}

const DAMAGED: &str = "damaged";
