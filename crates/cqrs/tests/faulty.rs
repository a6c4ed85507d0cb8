//! A backend in memory that loses commits, refuses values and counts reads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use async_trait::async_trait;
use quorate_cqrs::store::Backend;
use quorate_cqrs::{Commit, Error, EventStore, Outcome, StreamId};
use tokio::sync::watch;

/// It has only the methods that release 0.1.1 required.
#[derive(Clone, Default)]
pub(crate) struct Faulty(Arc<Mutex<State>>);

#[derive(Default)]
pub(crate) struct State {
    pub(crate) commits: Vec<Commit>,
    /// The positions that reads pass over.
    pub(crate) lost: BTreeSet<u64>,
    pub(crate) values: BTreeMap<String, Vec<u8>>,
    /// The number of values that are stored before the rest is refused.
    pub(crate) puts_left: Option<usize>,
    /// If set, puts never end, and are counted.
    pub(crate) blocked_puts: Option<usize>,
    pub(crate) commits_read: usize,
}

impl Faulty {
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap()
    }

    pub(crate) fn store(&self) -> EventStore {
        EventStore::new(self.clone())
    }

    fn read(&self, stream: Option<&StreamId>, from: u64, limit: usize) -> Vec<Commit> {
        let mut state = self.state();
        let kept = state.commits.iter().skip(from as usize - 1).filter(|commit| {
            !state.lost.contains(&commit.position()) && stream.is_none_or(|stream| stream == commit.stream())
        });
        let commits = Vec::from_iter(kept.take(limit).cloned());
        state.commits_read += commits.len();
        commits
    }
}

#[async_trait]
impl Backend for Faulty {
    /// Accepts any version.
    async fn append(&self, commit: &Commit) -> Result<u64, Error> {
        let commits = &mut self.state().commits;
        commits.push(Commit::from_bytes(commits.len() as u64 + 1, &commit.to_bytes())?);
        Ok(commits.len() as u64)
    }

    async fn read_stream(&self, stream: &StreamId, from: u64, limit: usize) -> Result<Vec<Commit>, Error> {
        Ok(self.read(Some(stream), from, limit))
    }

    async fn read_all(&self, from: u64, limit: usize) -> Result<Vec<Commit>, Error> {
        Ok(self.read(None, from, limit))
    }

    async fn head(&self) -> Result<u64, Error> {
        Ok(self.state().commits.len() as u64)
    }

    fn changes(&self) -> watch::Receiver<()> {
        watch::channel(()).1
    }

    async fn put(&self, key: &str, value: Vec<u8>) -> Result<(), Error> {
        if self.state().blocked_puts.as_mut().map(|count| *count += 1).is_some() {
            return std::future::pending().await;
        }
        let mut state = self.state();
        if let Some(left) = &mut state.puts_left {
            *left = left.checked_sub(1).ok_or_else(|| Error::storage(Outcome::Unknown, "refused"))?;
        }
        state.values.insert(key.to_owned(), value);
        Ok(())
    }

    async fn get(&self, key: &str) -> Result<Option<Vec<u8>>, Error> {
        Ok(self.state().values.get(key).cloned())
    }
}
