//! A node's recent events. Subscribers keep their own cursors, so the node holds nothing for a slow one.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout_at};

use super::Keys;
use crate::entry::Index;

pub(crate) struct Record {
    pub(crate) index: Index,
    pub(crate) key: Option<Bytes>,
    pub(crate) event: Bytes,
}

impl Record {
    fn cost(&self) -> usize {
        self.key.as_ref().map_or(0, Bytes::len) + self.event.len() + RECORD_OVERHEAD_BYTES
    }
}

thread_local! {
    /// The events of the batch that this thread is applying. `ApplyContext` is `Copy`, so it cannot hold them.
    static EMITTED: RefCell<Option<Vec<Record>>> = const { RefCell::new(None) };
}

pub(super) fn push(record: Record) {
    EMITTED.with_borrow_mut(|emitted| emitted.as_mut().map(|emitted| emitted.push(record)));
}

/// Runs `apply`, and returns the events that it has emitted.
pub(crate) fn collect<T, E>(apply: impl FnOnce() -> Result<T, E>) -> Result<(T, Vec<Record>), E> {
    EMITTED.set(Some(Vec::new()));
    let (result, mut records) = (apply(), EMITTED.take().unwrap_or_default());
    // A state machine may work through its batch in any order.
    records.sort_by_key(|record| record.index);
    Ok((result?, records))
}

/// Runs `work` without keeping the events that it emits.
pub fn without_events<R>(work: impl FnOnce() -> R) -> R {
    let (emitted, result) = (EMITTED.take(), work());
    EMITTED.set(emitted);
    result
}

/// The next event to read: its log index, and how many events of that index precede it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(crate) struct Cursor {
    pub(crate) index: Index,
    pub(crate) skip: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Page {
    Events {
        events: Vec<(Index, Bytes)>,
        next: Cursor,
    },
    /// The buffer is complete only from this index on.
    Gap(Index),
}

pub(crate) struct Buffer {
    state: Mutex<State>,
    /// The last index whose events were published.
    applied: AtomicU64,
    changed: Notify,
    bytes_max: usize,
}

struct State {
    records: VecDeque<Record>,
    bytes: usize,
    first: Index,
    is_closed: bool,
}

impl Buffer {
    pub(crate) fn new(applied: Index, bytes_max: usize) -> Self {
        let state = State { records: VecDeque::new(), bytes: 0, first: applied + 1, is_closed: false };
        Self { state: Mutex::new(state), applied: applied.into(), changed: Notify::new(), bytes_max }
    }

    /// Inside a read, this is the index of the state that the read sees.
    pub(crate) fn applied(&self) -> Index {
        self.applied.load(Ordering::Acquire)
    }

    pub(crate) fn publish(&self, records: Vec<Record>, applied: Index) {
        if records.is_empty() {
            return self.applied.store(applied, Ordering::Release);
        }
        self.change(|state| {
            state.bytes += records.iter().map(Record::cost).sum::<usize>();
            state.records.extend(records);
            while let Some(oldest) = state.records.front() {
                if state.bytes <= self.bytes_max && oldest.index >= state.first {
                    break;
                }
                (state.first, state.bytes) = (state.first.max(oldest.index + 1), state.bytes - oldest.cost());
                state.records.pop_front();
            }
            self.applied.store(applied, Ordering::Release);
        });
    }

    /// A snapshot has replaced the state.
    pub(crate) fn restart(&self, applied: Index) {
        self.change(|state| {
            (state.records, state.bytes, state.first) = (VecDeque::new(), 0, applied + 1);
            self.applied.store(applied, Ordering::Release);
        });
    }

    pub(crate) fn close(&self) {
        self.change(|state| state.is_closed = true);
    }

    /// Waits up to `wait` for events in `keys`, and returns at least one if there is any, and up to `bytes_max`.
    /// Returns `None` if none is left and the node has stopped.
    pub(crate) async fn poll(
        &self,
        mut cursor: Cursor,
        keys: &Keys,
        bytes_max: usize,
        wait: Duration,
    ) -> Option<Page> {
        let (end, mut is_woken) = (Instant::now() + wait, false);
        loop {
            let mut changed = pin!(self.changed.notified());
            changed.as_mut().enable();
            let (page, has_more, is_closed) = self.read(cursor, keys, bytes_max);
            match page {
                // The end of an index completes what the subscriber has received of it.
                Page::Events { ref events, next }
                    if events.is_empty() && (cursor.skip == 0 || next == cursor) =>
                {
                    cursor = next
                }
                page => return Some(page),
            }
            if has_more {
                tokio::task::yield_now().await;
                continue;
            }
            if is_closed {
                return None;
            }
            if is_woken {
                // Other keys are busy. Without a pause, each of their batches would wake this subscriber.
                sleep(FILTERED_PAUSE).await;
            }
            is_woken = Instant::now() < end && timeout_at(end, changed).await.is_ok();
            if !is_woken {
                return Some(self.read(cursor, keys, bytes_max).0);
            }
        }
    }

    /// Also returns whether records follow the page, and whether the node has stopped.
    fn read(&self, cursor: Cursor, keys: &Keys, bytes_max: usize) -> (Page, bool, bool) {
        let state = self.lock();
        if cursor.index < state.first {
            return (Page::Gap(state.first), false, state.is_closed);
        }
        let start_of = |index| state.records.partition_point(|record| record.index < index);
        let start = start_of(cursor.index).saturating_add(cursor.skip.try_into().unwrap_or(usize::MAX));
        let start = start.min(start_of(cursor.index.saturating_add(1)));
        let (mut events, mut bytes) = (Vec::new(), 0);
        for (at, record) in (start..).zip(state.records.range(start..)) {
            let is_wanted = record.key.as_ref().is_none_or(|key| keys.contains(key));
            bytes += if is_wanted { record.cost() } else { 0 };
            if at - start == SCANNED_MAX || (bytes > bytes_max && !events.is_empty()) {
                let next = Cursor { index: record.index, skip: (at - start_of(record.index)) as u64 };
                return (Page::Events { events, next }, true, state.is_closed);
            }
            events.extend(is_wanted.then(|| (record.index, record.event.clone())));
        }
        let next = cursor.max(Cursor { index: self.applied() + 1, skip: 0 });
        (Page::Events { events, next }, false, state.is_closed)
    }

    fn change(&self, change: impl FnOnce(&mut State)) {
        change(&mut self.lock());
        self.changed.notify_waiters();
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

const RECORD_OVERHEAD_BYTES: usize = 128;
/// Limits how long a subscriber holds the lock that `apply` needs.
const SCANNED_MAX: usize = 512;
const FILTERED_PAUSE: Duration = Duration::from_millis(2);
