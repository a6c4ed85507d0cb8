//! The events that a stream has fetched for one subscription.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::task::Waker;

use bytes::Bytes;
use tokio::sync::mpsc::UnboundedSender;

use super::FeedError;
use crate::node::feed::Keys;
use crate::node::feed::buffer::{Cursor, Events, Page};
use crate::node::feed::emitted::RECORD_OVERHEAD_BYTES;
use crate::types::entry::Index;
use crate::types::read_token::ReadToken;

/// Adds queues to a stream. Each queue holds one, so the stream ends with its last queue, and their number
/// bounds the channel.
pub(super) type StreamSender = UnboundedSender<Weak<Queue>>;

pub(super) struct Queue {
    pub(super) keys: Keys,
    state: Mutex<State>,
}

#[derive(Default)]
pub(super) struct State {
    /// The next event to receive.
    pub(super) cursor: Cursor,
    /// Names the log that `cursor` belongs to.
    log: ReadToken,
    /// The events that the subscriber has yet to take. Those of the cursor's index are incomplete.
    received: VecDeque<(Index, Bytes)>,
    bytes: usize,
    /// The latest progress event.
    latest_progress: Option<(Index, Bytes)>,
    /// The progress event to report while a queued event precedes the latest one.
    earlier_progress: Option<(Index, Bytes)>,
    /// The subscriber gets it after the received events.
    error: Option<FeedError>,
    pub(super) waker: Option<Waker>,
    /// `None` while no stream fetches for it.
    pub(super) stream: Option<StreamSender>,
    /// Whether it has left its stream because it was full.
    pub(super) is_behind: bool,
}

impl Queue {
    pub(super) fn new(keys: Keys, state: State) -> Arc<Self> {
        Arc::new(Self { keys, state: Mutex::new(state) })
    }

    pub(super) fn join(self: &Arc<Self>, stream: StreamSender) {
        self.change(|state| {
            let has_joined = stream.send(Arc::downgrade(self)).is_ok();
            state.stream = has_joined.then_some(stream);
        });
    }

    /// Changes the state, and wakes the subscriber if it has something to do.
    pub(super) fn change<R>(&self, change: impl FnOnce(&mut State) -> R) -> R {
        let mut state = self.lock();
        let result = change(&mut state);
        let has_work = state.complete_index().is_some() || state.error.is_some() || state.stream.is_none();
        let waker = if has_work { state.waker.take() } else { None };
        drop(state);
        if let Some(waker) = waker {
            waker.wake();
        }
        result
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    pub(super) fn new(from: Index, log: ReadToken) -> Self {
        Self { cursor: Cursor { index: from.max(1), skip: 0 }, log, ..Self::default() }
    }

    /// Takes its own part of a page that starts at or before the cursor, and returns the size of that.
    pub(super) fn receive(&mut self, keys: &Keys, page: &Page, log: ReadToken) -> usize {
        match *page {
            _ if !self.log.is_related(log) => self.fail(FeedError::Restored),
            Page::Gap(first) if self.cursor.index < first => {
                self.fail(FeedError::Gap { from: self.cursor.index, first })
            }
            Page::Gap(_) => {}
            Page::Events(ref events) => return self.append(keys, events, log),
        }
        0
    }

    fn append(&mut self, keys: &Keys, events: &Events, log: ReadToken) -> usize {
        let before = self.bytes;
        if events.progress > self.latest_progress {
            self.earlier_progress = self.progress().cloned();
            self.latest_progress = events.progress.clone();
        }
        for item in &events.items {
            if item.at >= self.cursor && item.key.as_ref().is_none_or(|key| keys.contains(key)) {
                self.bytes += item.event.len() + RECORD_OVERHEAD_BYTES;
                self.received.push_back((item.at.index, item.event.clone()));
            }
        }
        self.cursor = self.cursor.max(events.next);
        self.log = log;
        self.error = None;
        self.is_behind = self.bytes >= BYTES_MAX && self.complete_index().is_some();
        if self.is_behind {
            self.stream = None;
        }
        self.bytes - before
    }

    pub(super) fn fail(&mut self, error: FeedError) {
        if error.is_final() {
            self.stream = None;
        }
        self.error = Some(error);
    }

    /// The next command's index and events, or else an error.
    pub(super) fn pop(&mut self) -> Option<Result<(Index, Vec<Bytes>), FeedError>> {
        let Some(index) = self.complete_index() else {
            // A final error is repeated, and any other is returned once.
            return self.error.take_if(|error| !error.is_final()).or_else(|| self.error.clone()).map(Err);
        };
        let count = self.received.partition_point(|(at, _)| *at == index);
        let events = Vec::from_iter(self.received.drain(..count).map(|(_, event)| event));
        self.bytes -= events.iter().map(|event| event.len() + RECORD_OVERHEAD_BYTES).sum::<usize>();
        Some(Ok((index, events)))
    }

    pub(super) fn needs_stream(&self) -> bool {
        self.stream.is_none() && self.error.is_none() && self.complete_index().is_none()
    }

    /// The latest progress event that precedes all events in the queue.
    pub(super) fn progress(&self) -> Option<&(Index, Bytes)> {
        [&self.latest_progress, &self.earlier_progress]
            .into_iter()
            .flatten()
            .find(|(index, _)| self.received.front().is_none_or(|(first, _)| first > index))
    }

    fn complete_index(&self) -> Option<Index> {
        self.received.front().map(|(index, _)| *index).filter(|index| *index < self.cursor.index)
    }
}

const BYTES_MAX: usize = 1 << 20;
