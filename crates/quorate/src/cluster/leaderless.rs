//! Starts the leaderless store, which keeps its data outside the log.

use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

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
    /// Call it after the other services. Without data it waits until it has found the other nodes, for at most a day, so
    /// call it beside [`run`](Self::run) while you [add](super::Config::adding) it.
    ///
    /// A damaged file is renamed to `NAME.quorum.damaged`, and the node copies the data from its peers. While that file exists, the node
    /// forms no new store, and further damage is an error. So is damage to the only replica, or to the bytes that say what the file is.
    ///
    /// # Errors
    ///
    /// As for [`raft`](Self::raft), and [`Error::Config`] if `await_restore` finds no file, or if the store has fewer replicas. Add the nodes with the earlier `size`, and call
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
        let (is_stored, await_restore) =
            (path.exists() || path.with_extension(DAMAGED).exists(), self.config.await_restore);
        let (slot, may_form) = self.admit(&shared, name, None, is_stored).await?;
        // Opening creates the file, which the next start would take for a restored one.
        InvalidConfig::require(
            is_stored || !await_restore,
            "await_restore",
            true,
            format!("false until {} is restored", path.display()),
        )?;
        let (waiting, transport) = (path.with_extension(WAITING), Arc::clone(&shared.transport));
        drop(shared);
        if !may_form {
            fs::write(&waiting, "").map_err(|error| slot.failed(error))?;
        }
        let may_form = !waiting.exists() || self.config.adding.iter().any(|added| added == name);
        let replicated = path.with_extension(REPLICATED);
        let (storage, was_damaged) =
            blocking(move || open(&path)).await?.map_err(|error| slot.failed(error))?;
        let mut seed = Seed::new(&self.config.seed, size);
        seed.may_bootstrap = ((self.config.may_bootstrap && may_form) || await_restore) && !was_damaged;
        seed.timeout = Duration::from_secs(24 * 3600);
        let store = tokio::select! {
            biased;
            stop = self.stopped() => return Err(Error::Stopped(stop)),
            store = Store::builder(transport, storage, config).seed(seed).start() => store.map_err(|error| slot.failed(error))?,
        };
        let view = store.view();
        let stored = view.replicas;
        // Without the marker, a damaged file is only refused.
        let _ = if stored > 1 && view.members.len() > 1 {
            fs::write(replicated, "")
        } else {
            fs::remove_file(replicated)
        };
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
fn open(path: &Path) -> Result<(Redb, bool), BoxError> {
    let damaged = path.with_extension(DAMAGED);
    match Redb::open(path) {
        Err(error @ StorageError::Damaged { .. })
            if path.with_extension(REPLICATED).exists() && !damaged.exists() =>
        {
            tracing::error!(%error, file = %damaged.display(), "setting a damaged store aside; check the disk, and delete the file later");
            fs::rename(path, &damaged)?;
            Ok((Redb::open(path)?, true))
        }
        storage => Ok((storage?, damaged.exists())),
    }
}

const DAMAGED: &str = "damaged";
/// Marks a store whose keys have other replicas.
const REPLICATED: &str = "replicated";
/// Marks a store that first started beside unclaimed data, and so may only join.
const WAITING: &str = "joins";
