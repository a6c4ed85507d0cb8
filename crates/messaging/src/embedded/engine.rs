//! Group commit: runs a batch of requests, commits once, and only then answers them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use quorate_core::Outcome;
use quorate_core::internal::with_sources;
use tokio::sync::oneshot;

use super::group::Receipt;
use super::state::State;
use super::store::Store;
use crate::broker::{Lease, Settlement};
use crate::error::{Error, Result};
use crate::handover;

pub(super) type Request = Box<dyn FnOnce(&mut Engine) + Send>;
pub(super) type Responder<T> = oneshot::Sender<Result<T>>;
/// A topic and one of its groups.
pub(super) type Names = Arc<(String, String)>;
/// A fetch that waits for messages, with its batch size.
type Waiter = (usize, Responder<Vec<Lease>>);
/// Answers a request, given the result of the commit.
type Reply = Box<dyn FnOnce(&mut Engine, &Result<()>) + Send>;

pub(super) struct Engine {
    state: State,
    /// Replies that wait for a commit.
    replies: Vec<Reply>,
    /// Replies with the results of their commits.
    committed: Vec<(Vec<Reply>, Result<()>)>,
    /// By topic and group.
    waiters: BTreeMap<String, BTreeMap<Names, VecDeque<Waiter>>>,
    /// When to try a full disk again.
    retry_at: u64,
    /// The storage error that stopped the broker.
    failure: Option<Error>,
}

impl Engine {
    pub(super) fn recover(store: Box<dyn Store>, now: u64) -> Result<Self> {
        let state = State::recover(store, now)?;
        Ok(Self {
            state,
            replies: Vec::new(),
            committed: Vec::new(),
            waiters: BTreeMap::new(),
            retry_at: 0,
            failure: None,
        })
    }

    pub(super) fn now(&self) -> u64 {
        self.state.now
    }

    pub(super) fn is_disk_full(&self) -> bool {
        self.state.disk_full
    }

    pub(super) fn failure(&self) -> Option<&Error> {
        self.failure.as_ref()
    }

    pub(super) fn step(&mut self, now: u64, requests: Vec<Request>) {
        self.state.now = now;
        let _ = self.attempt(State::tick);
        if self.state.disk_full {
            self.commit();
        }
        for request in requests {
            if !self.state.disk_full && !self.state.store.has_room() {
                self.commit();
            }
            request(self);
        }
        let _ = self.attempt(State::tick);
        self.serve_waiters();
        self.commit();
        self.state.topics.set_timers(now);
        if !self.state.disk_full {
            self.state.topics.active.clear();
        }
    }

    /// Sends the replies of the last step. It does no I/O, and waking the callers costs less on the runtime's
    /// threads.
    pub(super) fn answer(&mut self) {
        for (replies, committed) in std::mem::take(&mut self.committed) {
            replies.into_iter().for_each(|reply| reply(self, &committed));
        }
    }

    /// When the next step is due if no request arrives.
    pub(super) fn next_timer(&self) -> Option<u64> {
        let State { topics, disk_full, now, .. } = &self.state;
        let unsaved = if *disk_full { Some(self.retry_at) } else { topics.active.first().map(|_| *now) };
        topics.next_timer().into_iter().chain(unsaved).min().filter(|_| self.failure.is_none())
    }

    /// Runs an operation, and answers after the next commit.
    pub(super) fn call<T: Send + 'static>(
        &mut self,
        operation: impl FnOnce(&mut State) -> Result<T>,
        responder: Responder<T>,
    ) {
        let result = self.attempt(operation);
        let needs_commit = std::mem::take(&mut self.state.needs_commit);
        if needs_commit {
            // On a full disk this is a deletion, which may free it.
            self.retry_at = 0;
        }
        self.replies.push(Box::new(move |_, committed| {
            let _ = responder.send(result.and_then(|value| match committed {
                // Consumers must go on, because only they can free space. A crash then causes redeliveries.
                Err(Error::DiskFull { .. }) if !needs_commit => Ok(value),
                _ => committed.clone().map(|()| value),
            }));
        }));
    }

    pub(super) fn fetch(&mut self, names: Names, max: usize, responder: Responder<Vec<Lease>>) {
        self.state.topics.activate(&names.0);
        self.waiters
            .entry(names.0.clone())
            .or_default()
            .entry(names)
            .or_default()
            .push_back((max, responder));
    }

    /// Takes back leases that no consumer has seen.
    pub(super) fn release(&mut self, names: &Names, leases: &[Lease]) {
        for receipt in leases.iter().map(Receipt::of) {
            let _ = self.attempt(|state| state.settle(&names.0, &names.1, receipt, &Settlement::Release));
        }
    }

    /// Marks the store's last commit as complete, or stops the broker if the store has lost its files.
    pub(super) fn check_store(&mut self) {
        let _ = self.attempt(|state| state.store.check());
    }

    pub(super) fn close(mut self) -> Result<()> {
        self.retry_at = 0;
        self.commit();
        self.attempt(|state| state.store.close())
    }

    fn serve_waiters(&mut self) {
        let waiting: Vec<_> =
            self.state.topics.active.iter().filter_map(|topic| self.waiters.remove_entry(topic)).collect();
        for (topic, mut groups) in waiting {
            self.serve_groups(&mut groups);
            if !groups.is_empty() {
                self.waiters.insert(topic, groups);
            }
        }
    }

    fn serve_groups(&mut self, groups: &mut BTreeMap<Names, VecDeque<Waiter>>) {
        groups.retain(|names, queue| {
            queue.retain(|(_, responder)| !responder.is_closed());
            while let Some((max, responder)) = queue.pop_front() {
                let leases = self.attempt(|state| state.lease(&names.0, &names.1, max));
                if leases.as_ref().is_ok_and(Vec::is_empty) {
                    queue.push_front((max, responder));
                    break;
                }
                let names = Arc::clone(names);
                self.replies.push(Box::new(move |engine, _| {
                    let unseen = handover::send(responder, engine.failure.clone().map_or(leases, Err));
                    engine.release(&names, &unseen);
                }));
            }
            !queue.is_empty()
        });
    }

    fn commit(&mut self) {
        let retry = self.state.disk_full && self.state.now >= self.retry_at;
        let committed = self.attempt(|state| match state.disk_full && !retry {
            true => Err(Error::DiskFull { outcome: Outcome::Unknown }),
            false => state.commit(),
        });
        let disk_full = matches!(committed, Err(Error::DiskFull { .. }));
        if disk_full && !self.state.disk_full {
            tracing::warn!("the disk is full; publishing fails until consumers or an operator free space");
        }
        if disk_full && (retry || !self.state.disk_full) {
            self.retry_at = self.state.now + RETRY_MILLIS;
        }
        self.state.disk_full = disk_full;
        self.committed.push((std::mem::take(&mut self.replies), committed));
        if let Some(failure) = &self.failure {
            for (_, responder) in
                std::mem::take(&mut self.waiters).into_values().flat_map(BTreeMap::into_values).flatten()
            {
                let _ = responder.send(Err(failure.clone()));
            }
        }
    }

    /// Runs an operation unless the broker has stopped, and stops it on a storage error.
    fn attempt<T>(&mut self, operation: impl FnOnce(&mut State) -> Result<T>) -> Result<T> {
        if let Some(failure) = &self.failure {
            return Err(failure.clone());
        }
        let result = operation(&mut self.state);
        if let Err(error @ Error::Storage(_)) = &result {
            tracing::error!(error = %with_sources(error), "the broker has stopped");
            self.failure = Some(error.clone());
        }
        result
    }
}

/// Each attempt on a full disk tries to allocate a segment file, which is slow.
const RETRY_MILLIS: u64 = 250;
