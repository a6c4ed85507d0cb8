//! Backs the whole store up into one file: lists its records page by page, and reads those from a quorum on
//! which the listing has not agreed.

use std::collections::VecDeque;
use std::path::Path;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::try_join_all;
use quorate_core::Time;
use quorate_storage::backup::{BackupError, BackupInfo};
use quorate_storage::internal::checksum::Location;
use quorate_storage::internal::{WholeEncoder, WholeFile, keyspace_names};
use quorate_storage::{Key, KeyspaceId, Write};

use super::commands::Command;
use super::host::Request;
use super::{Store, StoreError};
use crate::node::export::Contents;
use crate::replication::scan::agreed::Agreed;
use crate::replication::scan::listing::Wanted;
use crate::types::io::STATE_CATALOG;
use crate::types::level::Level;
use crate::types::operation::Done;
use crate::types::record::Stored;

/// # A backup of the whole store
impl Store {
    /// Writes all keys of the store to one new file, while the store keeps serving. Call it on any one node.
    ///
    /// The file has each write that was acknowledged at [`Level::QUORUM`] before the call. It is no snapshot:
    /// a later write may be in it or not. The call reads each key from a quorum, a page at a time, so it
    /// works while a minority of the replicas is down. It leaves out a keyspace only if too few members have
    /// that keyspace for any quorum, as at the start of an upgrade that adds one.
    ///
    /// [`restore`](quorate_storage::backup::restore) loads the file into the empty storage of **one** node,
    /// with any ID. Start that node with a seed or [`Config::single_node`](crate::Config::single_node). It is
    /// the only member of a new store, which the other nodes then join.
    ///
    /// ```
    #[doc = include_str!("doctest_setup.txt")]
    /// # let directory = tempfile::tempdir()?;
    /// let file = directory.path().join("users.backup");
    /// assert!(store.backup_whole_store(&file).await?.is_whole_store());
    /// # Ok(()) }
    /// ```
    ///
    /// # Cancel safety
    ///
    /// Dropping the future deletes the unfinished file.
    ///
    /// # Errors
    ///
    /// Fails if the file exists or cannot be written, the node stops, or a key has no quorum for
    /// [`Config::operation_max`](crate::Config::operation_max). It also fails if this node lacks a keyspace
    /// that a quorum of the others may have.
    #[doc(alias("dump", "export"))]
    pub async fn backup_whole_store(&self, path: impl AsRef<Path>) -> Result<BackupInfo, BackupError> {
        let mut file = WholeFile::create(path.as_ref()).await?;
        let mut export = Export::start(self.clone()).await?;
        while let Some(part) = export.next_part().await? {
            file.append(part).await?;
        }
        file.finish().await
    }

    async fn backup_contents(&self) -> Result<Contents, BackupError> {
        let contents = self.command(|reply| Command::BackupContents { reply }).await;
        let contents = contents.map_err(|_| BackupError::NotRunning)?;
        let Some(keyspace) = contents.unreadable else { return Ok(contents) };
        Err(BackupError::Unavailable(format!(
            "this node lacks {}, which other members may have written; use a node that has it, or finish the deploy",
            keyspace_names::describe(keyspace)
        )))
    }

    /// Returns the write that restores a key, unless the key has no value.
    async fn export(&self, key: Key, agreed: Option<Box<Agreed>>) -> Result<Option<Write>, BackupError> {
        if self.0.gate.is_closed() {
            return Err(BackupError::NotRunning);
        }
        let failed = |error| unavailable(&key, error);
        let running = self.running().ok_or(BackupError::NotRunning)?;
        let answer = running.driver.call(|reply| Request::Export { key: key.clone(), agreed, reply }).await;
        let result = answer.map_err(|error| failed(StoreError::unanswered(error)))?;
        let success = result.map_err(|failure| failed(failure.error.into()))?;
        let Done::Value(Some(record)) = success.done else { return Ok(None) };
        // The write time is unknown, because it belongs to a replica.
        let record = Stored::encode(&record, 0, (&key).into());
        Ok(Some(Write::Record { key, record: Some(record) }))
    }
}

/// A backup in progress.
pub(crate) struct Export {
    store: Store,
    /// `None` once the last part has been returned.
    encoder: Option<WholeEncoder>,
    began: Duration,
    keyspaces: Vec<KeyspaceId>,
    /// The file's only metadata entry, until it is written.
    catalog: Option<Write>,
    /// The keys that have been listed and not read yet.
    listed: VecDeque<(Key, Option<Box<Agreed>>)>,
    /// Where the listing of each unfinished keyspace continues.
    unlisted: VecDeque<Key>,
}

impl Export {
    pub(crate) async fn start(store: Store) -> Result<Self, BackupError> {
        let Contents { catalog, time, .. } = store.backup_contents().await?;
        let value = Location::from(STATE_CATALOG).protect(&catalog.encode());
        Ok(Self {
            encoder: Some(WholeEncoder::new(store.status().store)),
            began: time.unwrap_or(Time::ZERO).since(Time::ZERO),
            keyspaces: catalog.0.iter().map(|listed| listed.keyspace).collect(),
            catalog: Some(Write::State { name: STATE_CATALOG, value }),
            listed: VecDeque::new(),
            unlisted: catalog.0.iter().map(|listed| Key::new(listed.keyspace, Bytes::new())).collect(),
            store,
        })
    }

    /// Returns the next bytes of the file, which may be none, or `None` after its end.
    pub(crate) async fn next_part(&mut self) -> Result<Option<Bytes>, BackupError> {
        if self.encoder.is_none() {
            return Ok(None);
        }
        let batch = self.next_batch().await?;
        match (batch, &mut self.encoder) {
            (Some(batch), Some(encoder)) => encoder.batch(&batch).map(Some),
            _ => Ok(self.encoder.take().map(|encoder| encoder.finish(self.store.0.source.local, self.began))),
        }
    }

    async fn next_batch(&mut self) -> Result<Option<Vec<Write>>, BackupError> {
        if let Some(catalog) = self.catalog.take() {
            return Ok(Some(vec![catalog]));
        }
        if self.listed.is_empty() {
            let Some(from) = self.unlisted.pop_front() else {
                return self.check_keyspaces().await.map(|()| None);
            };
            let wanted =
                Wanted { from: from.clone(), limit: LISTED_MAX, reads_end: None, level: Level::QUORUM };
            let listing = self.store.list(wanted, self.store.0.operation_max);
            let (keys, next) = listing.await.map_err(|error| unavailable(&from, error))?;
            self.listed.extend(keys.into_iter().map(|(key, agreed)| (Key::new(from.keyspace, key), agreed)));
            if let Some(next) = next {
                self.unlisted.push_front(Key::new(from.keyspace, next));
            }
        }
        let keys = self.listed.drain(..self.listed.len().min(READS_MAX));
        let reads = Vec::from_iter(keys.map(|(key, agreed)| self.store.export(key, agreed)));
        Ok(Some(try_join_all(reads).await?.into_iter().flatten().collect()))
    }

    /// The listings have renewed what this node knows of its peers, which may have been out of date at the start.
    async fn check_keyspaces(&self) -> Result<(), BackupError> {
        let Contents { catalog, .. } = self.store.backup_contents().await?;
        let Some(added) = catalog.0.iter().find(|listed| !self.keyspaces.contains(&listed.keyspace)) else {
            return Ok(());
        };
        let keyspace = keyspace_names::describe(added.keyspace);
        Err(BackupError::Unavailable(format!("{keyspace} has come into use during the backup; repeat it")))
    }
}

fn unavailable(key: &Key, error: StoreError) -> BackupError {
    match error {
        StoreError::NotRunning | StoreError::Stopped => BackupError::NotRunning,
        error => {
            let keyspace = keyspace_names::describe(key.keyspace);
            BackupError::Unavailable(format!("{keyspace} cannot be read from a quorum: {error}"))
        }
    }
}

const LISTED_MAX: usize = 1000;
/// With the size of a record, it bounds the memory of a backup.
const READS_MAX: usize = 64;
