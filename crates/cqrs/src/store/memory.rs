//! The event store in memory.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;
use tokio::sync::watch;

use super::index::Index;
use super::{Backend, Erasure};
use crate::{Commit, Error, StreamId};

/// A backend that keeps everything in memory, for tests and for state that may be lost.
#[derive(Debug, Default)]
pub struct Memory {
    state: Mutex<State>,
    changes: watch::Sender<()>,
}

#[derive(Debug, Default)]
struct State {
    commits: Vec<Commit>,
    index: Index,
    values: BTreeMap<String, Vec<u8>>,
}

impl Memory {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn read(&self, positions: impl Iterator<Item = u64>) -> Vec<Commit> {
        positions.map(|position| self.commits[position as usize - 1].clone()).collect()
    }
}

#[async_trait]
impl Backend for Memory {
    async fn append(&self, commit: &Commit) -> Result<u64, Error> {
        let mut state = self.state();
        commit.check_version(state.index.version(commit.stream()))?;
        let position = state.index.push(commit);
        state.commits.push(commit.clone().at(position));
        self.changes.send_replace(());
        Ok(position)
    }

    async fn read_stream(&self, stream: &StreamId, from: u64, limit: usize) -> Result<Vec<Commit>, Error> {
        let state = self.state();
        Ok(state.read(state.index.positions(stream, from).take(limit)))
    }

    async fn read_all(&self, from: u64, limit: usize) -> Result<Vec<Commit>, Error> {
        let state = self.state();
        Ok(state.read((from.max(1)..=state.index.head()).take(limit)))
    }

    async fn head(&self) -> Result<u64, Error> {
        Ok(self.state().index.head())
    }

    fn changes(&self) -> watch::Receiver<()> {
        self.changes.subscribe()
    }

    async fn put(&self, key: &str, value: Vec<u8>) -> Result<(), Error> {
        self.state().values.insert(key.to_owned(), value);
        Ok(())
    }

    fn can_erase(&self) -> bool {
        true
    }

    async fn erase(&self, erasure: &Erasure) -> Result<Option<u64>, Error> {
        let State { commits, index, values } = &mut *self.state();
        let positions = Vec::from_iter(index.positions(erasure.stream(), 1));
        let Some(last) = positions.last().map(|position| commits[*position as usize - 1].clone()) else {
            return Ok(None);
        };
        let marker = erasure.marker(last.version())?;
        let keys = erasure.keys();
        let prefix = erasure.key_prefix();
        values.retain(|key, _| !keys.contains(key) && !key.starts_with(&prefix));
        if last.is_erasure() {
            return Ok(Some(last.position()));
        }
        for position in positions {
            commits[position as usize - 1] = erasure.remains(&commits[position as usize - 1]);
        }
        let position = index.push(&marker);
        commits.push(marker.at(position));
        self.changes.send_replace(());
        Ok(Some(position))
    }

    async fn get(&self, key: &str) -> Result<Option<Vec<u8>>, Error> {
        Ok(self.state().values.get(key).cloned())
    }
}
