//! The layout of an event store in a log.
//!
//! Log stream 0 has the format marker as its state and one record for each commit, whose index is the
//! position. A commit is one record because a crash can cut a sync between records. Each other log stream
//! holds one value: the key is its state, and the value is its last record.

use std::collections::BTreeMap;

use quorate_core::Outcome;
use quorate_core::internal::with_sources;
use quorate_wal::disk::Disk;
use quorate_wal::{Log, StreamId as LogStream};

use crate::store::index::Index;
use crate::{Commit, Error, StreamId};

pub(super) enum Write {
    Append(Commit),
    Put(String, Vec<u8>),
}

pub(super) struct State<D: Disk> {
    log: Log<D>,
    /// Includes commits that are not durable yet.
    index: Index,
    /// The last durable position. Readers see nothing later.
    head: u64,
    keys: BTreeMap<Vec<u8>, LogStream>,
    next_stream: u64,
    /// Whether the last sync failed, so that the log may still hold staged writes.
    unsynced: bool,
}

pub(super) fn is_empty<D: Disk>(log: &Log<D>) -> Result<bool, Error> {
    Ok(log.streams().next().is_none() && log.list_sealed().map_err(not_done)?.is_empty())
}

impl<D: Disk> State<D> {
    pub(super) fn recover(mut log: Log<D>) -> Result<Self, Error> {
        if is_empty(&log)? {
            log.set_state(COMMITS, MARKER.as_bytes()).and_then(|()| log.commit()).map_err(not_done)?;
        }
        if log.state(COMMITS).as_deref() != Some(MARKER.as_bytes()) {
            let reason =
                format!("the log is not of the format \"{MARKER}\"; give the store a directory of its own");
            return Err(Error::Corrupt { reason });
        }
        let values = log.streams().filter(|&stream| stream != COMMITS);
        let keys = values.filter_map(|stream| Some((log.state(stream)?.to_vec(), stream))).collect();
        let next_stream = log.streams().last().map_or(0, LogStream::get) + 1;
        let head = log.range(COMMITS).end.saturating_sub(1);
        let mut state = Self { log, index: Index::default(), head, keys, next_stream, unsynced: false };
        while state.index.head() < head {
            for commit in state.read_all(state.index.head() + 1, 128)? {
                commit.check_follows(state.index.version(commit.stream()))?;
                state.index.push(&commit);
            }
        }
        Ok(state)
    }

    pub(super) fn head(&self) -> u64 {
        self.head
    }

    /// Makes the writes durable with one sync. The result of an append is its position.
    pub(super) fn write(&mut self, writes: &[Write]) -> Vec<Result<u64, Error>> {
        // While the disk is full, stage nothing more: these writes then have a definite outcome.
        if let Err(error) = if self.unsynced { self.sync() } else { Ok(()) } {
            return vec![Err(not_done(error)); writes.len()];
        }
        let stage = |write: &Write| match write {
            Write::Append(commit) => self.stage_commit(commit),
            Write::Put(key, value) => self.stage_value(key.as_bytes(), value).map(|()| 0).map_err(not_done),
        };
        let staged: Vec<_> = writes.iter().map(stage).collect();
        let Err(error) = self.sync() else { return staged };
        let error = convert(Outcome::Unknown, error);
        // A conflict may be with a commit that is now in doubt, but the conflicting write is not done either
        // way.
        staged.into_iter().map(|result| result.and(Err(error.clone()))).collect()
    }

    pub(super) fn read_stream(
        &self,
        stream: &StreamId,
        from: u64,
        limit: usize,
    ) -> Result<Vec<Commit>, Error> {
        let mut commits = Vec::new();
        for position in self.index.positions(stream, from).take(limit) {
            commits.extend(self.read_all(position, 1)?);
        }
        Ok(commits)
    }

    pub(super) fn read_all(&self, from: u64, limit: usize) -> Result<Vec<Commit>, Error> {
        let to = from.saturating_add(limit as u64).min(self.head + 1);
        let records = self.log.read(COMMITS, from, to, usize::MAX).map_err(not_done)?;
        if (records.len() as u64) < to.saturating_sub(from) {
            return Err(Error::Corrupt { reason: format!("the commit at position {from} is missing") });
        }
        records.iter().map(|(position, bytes)| Commit::from_bytes(*position, bytes)).collect()
    }

    pub(super) fn get(&self, key: &str) -> Result<Option<Vec<u8>>, Error> {
        let Some(&stream) = self.keys.get(key.as_bytes()) else { return Ok(None) };
        let last = self.log.range(stream).end.saturating_sub(1);
        let record = self.log.read(stream, last, u64::MAX, usize::MAX).map_err(not_done)?.pop();
        Ok(record.map(|(_, value)| value.to_vec()))
    }

    /// Fails once the log has stopped or lost its files. A full disk does not stop it.
    pub(super) fn check(&self) -> Result<(), Error> {
        self.log.sealed().check().map_err(not_done)
    }

    /// Without the marker, recovery would take damage to the last commit for a torn write and drop it.
    pub(super) fn mark(&mut self) {
        if let Err(error) = self.log.mark() {
            tracing::debug!(error = %with_sources(&error), "cannot mark the event store's log as complete");
        }
    }

    pub(super) fn close(mut self) -> Result<(), Error> {
        self.log.mark().map_err(|error| convert(Outcome::Unknown, error))
    }

    fn stage_commit(&mut self, commit: &Commit) -> Result<u64, Error> {
        commit.check_version(self.index.version(commit.stream()))?;
        self.log.append(COMMITS, self.index.head() + 1, &commit.to_bytes()).map_err(not_done)?;
        Ok(self.index.push(commit))
    }

    fn stage_value(&mut self, key: &[u8], value: &[u8]) -> Result<(), quorate_wal::Error> {
        let stream = match self.keys.get(key) {
            Some(&stream) => stream,
            None => {
                let stream = LogStream::new(self.next_stream);
                self.log.set_state(stream, key)?;
                self.next_stream += 1;
                self.keys.insert(key.to_vec(), stream);
                stream
            }
        };
        let index = self.log.range(stream).end;
        self.log.append(stream, index, value)?;
        self.log.remove_prefix(stream, index)
    }

    fn sync(&mut self) -> Result<(), quorate_wal::Error> {
        self.unsynced = true;
        self.log.commit()?;
        self.head = self.index.head();
        self.unsynced = false;
        Ok(())
    }
}

impl<D: Disk> Drop for State<D> {
    fn drop(&mut self) {
        self.mark();
    }
}

pub(super) fn not_done(error: quorate_wal::Error) -> Error {
    convert(Outcome::NotDone, error)
}

fn convert(outcome: Outcome, error: quorate_wal::Error) -> Error {
    match error {
        quorate_wal::Error::Full { .. } => Error::Full { outcome },
        quorate_wal::Error::TooLarge { bytes, max, .. } => {
            Error::TooLarge { bytes: bytes as usize, max: max as usize }
        }
        error => Error::storage(outcome, error),
    }
}

const COMMITS: LogStream = LogStream::new(0);
const MARKER: &str = "quorate-cqrs 1";
