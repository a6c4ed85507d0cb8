//! The events that a stream has fetched for one subscription.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;

use bytes::Bytes;

use super::FeedError;
use super::streams::Place;
use crate::node::feed::Keys;
use crate::node::feed::buffer::{Cursor, Events, Page, RECORD_OVERHEAD_BYTES};
use crate::types::entry::Index;
use crate::types::read_token::ReadToken;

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
    /// Those of the cursor's index are incomplete.
    received: VecDeque<(Index, Bytes)>,
    bytes: usize,
    /// The latest progress event, and the latest that no received event precedes.
    progress: [Option<(Index, Bytes)>; 2],
    /// It follows the received events.
    error: Option<FeedError>,
    pub(super) waker: Option<Waker>,
    /// `None` while no stream fetches for it.
    pub(super) place: Option<Place>,
    /// Whether it has left its stream because it was full.
    pub(super) is_behind: bool,
}

impl Queue {
    pub(super) fn new(keys: Keys, state: State) -> Arc<Self> {
        Arc::new(Self { keys, state: Mutex::new(state) })
    }

    pub(super) fn join(self: &Arc<Self>, place: Place) {
        self.change(|state| state.place = place.send(Arc::downgrade(self)).ok().map(|()| place));
    }

    /// Changes the state, and wakes the subscriber if it has something to do.
    pub(super) fn change<R>(&self, change: impl FnOnce(&mut State) -> R) -> R {
        let mut state = self.lock();
        let result = change(&mut state);
        let has_work = state.complete_index().is_some() || state.error.is_some() || state.place.is_none();
        let waker = state.waker.take_if(|_| has_work);
        drop(state);
        waker.into_iter().for_each(Waker::wake);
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
        if events.progress > self.progress[0] {
            self.progress = [events.progress.clone(), self.progress().cloned()];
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
        self.place.take_if(|_| self.is_behind);
        self.bytes - before
    }

    pub(super) fn fail(&mut self, error: FeedError) {
        self.place.take_if(|_| error.is_final());
        self.error = Some(error);
    }

    /// The next command's index and events, or else an error.
    pub(super) fn pop(&mut self) -> Option<Result<(Index, Vec<Bytes>), FeedError>> {
        let Some(index) = self.complete_index() else {
            return self.error.take_if(|error| !error.is_final()).or_else(|| self.error.clone()).map(Err);
        };
        let count = self.received.partition_point(|(at, _)| *at == index);
        let events = Vec::from_iter(self.received.drain(..count).map(|(_, event)| event));
        self.bytes -= events.iter().map(|event| event.len() + RECORD_OVERHEAD_BYTES).sum::<usize>();
        Some(Ok((index, events)))
    }

    pub(super) fn needs_stream(&self) -> bool {
        self.place.is_none() && self.error.is_none() && self.complete_index().is_none()
    }

    /// The latest progress event that precedes all events in the queue.
    pub(super) fn progress(&self) -> Option<&(Index, Bytes)> {
        self.progress
            .iter()
            .flatten()
            .find(|(index, _)| self.received.front().is_none_or(|(first, _)| first > index))
    }

    fn complete_index(&self) -> Option<Index> {
        self.received.front().map(|(index, _)| *index).filter(|index| *index < self.cursor.index)
    }
}

const BYTES_MAX: usize = 1 << 20;
