//! A node's recent events. Subscribers keep their own cursors, so the node holds nothing for a slow one.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::internal::splitmix;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

use super::emitted::{Deferred, Emitted, Record, Unencoded};
use super::key_set::KeySet;
use super::waiters::{WaiterId, Waiters};
use crate::types::entry::Index;

/// The position of an event: its log index, and how many events of that index precede it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub(crate) struct Cursor {
    pub(crate) index: Index,
    pub(crate) skip: u64,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Page {
    Events(Events),
    /// The buffer is complete only from this index on.
    Gap(Index),
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub(crate) struct Events {
    pub(crate) items: Vec<Item>,
    pub(crate) next: Cursor,
    pub(crate) has_more: bool,
    /// The latest progress event, on a page that ends the feed.
    pub(crate) progress: Option<(Index, Bytes)>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Item {
    pub(crate) at: Cursor,
    pub(crate) key: Option<Bytes>,
    pub(crate) event: Bytes,
}

pub(crate) struct Buffer {
    state: Mutex<State>,
    /// The last index whose events were published.
    applied: AtomicU64,
    bytes_max: usize,
}

#[derive(Default)]
struct State {
    batches: VecDeque<Batch>,
    /// Their cost.
    bytes: usize,
    /// The buffer has all events from this index on.
    first: Index,
    progress: Option<(Index, Bytes)>,
    is_closed: bool,
    /// Whether polls get no events, because the state that has emitted them may be wrong.
    is_held: bool,
    waiters: Waiters,
    /// The cost of all events so far.
    published: u64,
    /// How many polls have begun.
    polls: u64,
}

/// All events of some consecutive indexes.
struct Batch {
    /// The index of the last event.
    last: Index,
    /// The value of [`State::published`] before these events.
    offset: u64,
    cost: usize,
    /// The events until a poll needs one of them. They then move to `records`.
    unencoded: Option<Box<dyn Unencoded>>,
    records: VecDeque<Record>,
}

impl Buffer {
    pub(crate) fn new(applied: Index, bytes_max: usize) -> Self {
        let state = State { first: applied + 1, ..State::default() };
        Self { state: Mutex::new(state), applied: applied.into(), bytes_max }
    }

    /// Inside a read, this is the index of the state that the read sees.
    pub(crate) fn applied(&self) -> Index {
        self.applied.load(Ordering::Acquire)
    }

    pub(crate) fn publish(&self, Emitted { mut records, mut deferred }: Emitted, applied: Index) {
        if records.is_empty() && deferred.is_empty() {
            self.applied.store(applied, Ordering::Release);
            return;
        }
        let state = &mut *self.lock();
        if let Some(record) = records.iter().rfind(|record| record.is_progress) {
            state.progress = Some((record.index, record.event.clone()));
            records.retain(|record| !record.is_progress);
        }
        // The two kinds may share an index, and only records can be sorted.
        if !records.is_empty() {
            for Deferred { events, .. } in deferred.drain(..) {
                records.extend(events.encode());
            }
            records.sort_by_key(|record| record.index);
        }
        let older = state.batches.len();
        if let Some(last) = records.last().map(|record| record.index) {
            records.shrink_to_fit();
            state.push(last, records.iter().map(Record::cost).sum(), None, records);
        }
        for Deferred { last, cost, events } in deferred {
            state.push(last, cost, Some(events), Vec::new());
        }
        if !state.waiters.is_empty() {
            let keys: Option<Vec<_>> = state.batches.range(older..).flat_map(Batch::keys).collect();
            match keys {
                Some(keys) => state.waiters.wake_matching(keys, self.applied() + 1),
                None => state.waiters.wake_all(self.applied() + 1),
            }
            state.waiters.wake_due(state.published, applied + 1);
        }
        state.drop_oldest(self.bytes_max);
        self.applied.store(applied, Ordering::Release);
    }

    /// A snapshot has replaced the state.
    pub(crate) fn restart(&self, applied: Index) {
        let state = &mut *self.lock();
        state.waiters.wake_all(self.applied() + 1);
        state.batches = VecDeque::new();
        state.bytes = 0;
        state.first = applied + 1;
        state.progress = None;
        self.applied.store(applied, Ordering::Release);
    }

    pub(crate) fn close(&self) {
        let state = &mut *self.lock();
        state.is_closed = true;
        state.waiters.wake_all(self.applied() + 1);
    }

    /// Keeps the events from subscribers, or releases them.
    pub(crate) fn set_held(&self, is_held: bool) {
        let state = &mut *self.lock();
        state.is_held = is_held;
        state.waiters.wake_all(self.applied() + 1);
    }

    /// Waits up to `wait` for events in `keys`, and returns at least one if there is any that is not held.
    /// Returns `None` if none is left and the node has stopped.
    pub(crate) async fn poll(&self, cursor: Cursor, keys: &KeySet, wait: Duration) -> Option<Page> {
        let end = Instant::now() + wait;
        let mut page = Events { next: cursor, ..Events::default() };
        let mut bytes = 0;
        let mut refresh_at = None;
        loop {
            let is_held;
            let waiter = 'waiter: {
                let mut state = self.lock();
                is_held = state.is_held;
                if is_held {
                    if state.is_closed {
                        return None;
                    }
                    if Instant::now() >= end {
                        return Some(Page::Events(page));
                    }
                    break 'waiter Some(Waiter::new(self, &mut state, keys, u64::MAX));
                }
                let refresh_at = *refresh_at.get_or_insert_with(|| self.refresh_at(&mut state, cursor));
                let is_stale = refresh_at <= state.published;
                if page.next.index < state.first {
                    return Some(if page.items.is_empty() {
                        Page::Gap(state.first)
                    } else {
                        Page::Events(page)
                    });
                }
                state.read(keys, self.applied(), &mut page, &mut bytes);
                // The end of an index completes what the subscriber has received of it.
                let has_news = !page.items.is_empty() || (cursor.skip > 0 && page.next.index > cursor.index);
                match page.has_more {
                    true if bytes <= PAGE_BYTES => None,
                    _ if has_news => return Some(Page::Events(page)),
                    _ if state.is_closed => return None,
                    _ if is_stale || Instant::now() >= end => return Some(Page::Events(page)),
                    _ => Some(Waiter::new(self, &mut state, keys, refresh_at)),
                }
            };
            match waiter {
                // The cursor stays, because the held events precede the index that ends the wait.
                Some(waiter) if is_held => _ = waiter.wait(end).await,
                Some(waiter) => page.next = page.next.max(Cursor { index: waiter.wait(end).await, skip: 0 }),
                None => tokio::task::yield_now().await,
            }
        }
    }

    /// The value of [`State::published`] at which a poll from `cursor` ends even without an event.
    ///
    /// A subscriber learns its new cursor only from an answer. It needs a recent one to continue on another
    /// member, or with more keys. So the poll ends before half of the buffer follows its cursor. The polls
    /// end at different points in the last eighth before that, because a thousand answers at once would delay
    /// the writes.
    fn refresh_at(&self, state: &mut State, cursor: Cursor) -> u64 {
        state.polls += 1;
        let batch = state.batches.get(state.position_of(cursor.index));
        let offset = batch.map_or(state.published, |batch| batch.offset);
        let half = self.bytes_max as u64 / 2;
        let spread = splitmix(state.polls) % (half / 4 + 1);
        offset.saturating_add((half - spread).max(1))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    fn push(
        &mut self,
        last: Index,
        cost: usize,
        unencoded: Option<Box<dyn Unencoded>>,
        records: Vec<Record>,
    ) {
        let offset = self.published;
        self.batches.push_back(Batch { last, offset, cost, unencoded, records: records.into() });
        self.published += cost as u64;
        self.bytes += cost;
    }

    /// The position of the first batch that has an event from `index` on.
    fn position_of(&self, index: Index) -> usize {
        self.batches.partition_point(|batch| batch.last < index)
    }

    /// Drops whole indexes until the rest fits.
    fn drop_oldest(&mut self, bytes_max: usize) {
        while let Some(batch) = self.batches.front_mut() {
            // A batch that is not encoded is dropped whole.
            let oldest = batch.records.front();
            let (index, cost) =
                oldest.map_or((batch.last, batch.cost), |record| (record.index, record.cost()));
            if self.bytes <= bytes_max && index >= self.first {
                return;
            }
            self.first = self.first.max(index + 1);
            self.bytes -= cost;
            batch.cost -= cost;
            batch.records.pop_front();
            if batch.records.is_empty() {
                self.batches.pop_front();
            }
        }
    }

    /// Adds some records to a page. `bytes` is its size, and passes `PAGE_BYTES` once it is full.
    fn read(&mut self, keys: &KeySet, applied: Index, page: &mut Events, bytes: &mut usize) {
        page.has_more = true;
        page.progress = None;
        let mut scanned = 0;
        let start = self.position_of(page.next.index);
        for batch in self.batches.range_mut(start..) {
            if scanned >= SCANNED_MAX {
                return;
            }
            if let Some(events) = &batch.unencoded {
                if !batch.keys().flatten().any(|key| keys.contains_any(&[key])) {
                    scanned += events.count();
                    page.next = page.next.max(Cursor { index: batch.last + 1, skip: 0 });
                    continue;
                }
                self.bytes -= batch.cost;
                batch.encode();
                self.bytes += batch.cost;
            }
            for record in batch.records_from(page.next) {
                page.next = page.next.max(Cursor { index: record.index, skip: 0 });
                if scanned >= SCANNED_MAX {
                    return;
                }
                scanned += 1;
                if record.key.as_ref().is_none_or(|key| keys.contains_any(&[key])) {
                    *bytes += record.cost();
                    if *bytes > PAGE_BYTES && !page.items.is_empty() {
                        return;
                    }
                    page.items.push(Item {
                        at: page.next,
                        key: record.key.clone(),
                        event: record.event.clone(),
                    });
                }
                page.next.skip += 1;
            }
            page.next = page.next.max(Cursor { index: batch.last + 1, skip: 0 });
        }
        page.next = page.next.max(Cursor { index: applied + 1, skip: 0 });
        page.has_more = false;
        page.progress = self.progress.clone();
    }
}

impl Batch {
    /// The key of each event. An event without one concerns all polls.
    fn keys(&self) -> impl Iterator<Item = Option<&[u8]>> {
        let unencoded = self.unencoded.iter();
        let unencoded = unencoded.flat_map(|events| (0..events.count()).map(move |at| Some(events.key(at))));
        unencoded.chain(self.records.iter().map(|record| record.key.as_deref()))
    }

    fn encode(&mut self) {
        if let Some(events) = self.unencoded.take() {
            self.records = events.encode().into();
            self.cost = self.records.iter().map(Record::cost).sum();
        }
    }

    fn records_from(&self, cursor: Cursor) -> impl Iterator<Item = &Record> {
        let start_of = |index| self.records.partition_point(|record| record.index < index);
        let start = start_of(cursor.index).saturating_add(cursor.skip.try_into().unwrap_or(usize::MAX));
        self.records.range(start.min(start_of(cursor.index.saturating_add(1)))..)
    }
}

/// A poll's place among the waiters.
struct Waiter<'a> {
    buffer: &'a Buffer,
    id: WaiterId,
    woken: oneshot::Receiver<Index>,
}

impl<'a> Waiter<'a> {
    fn new(buffer: &'a Buffer, state: &mut State, keys: &KeySet, refresh_at: u64) -> Self {
        let (id, woken) = state.waiters.add(keys, refresh_at);
        Self { buffer, id, woken }
    }

    /// Returns the first index that may have an event for the poll.
    async fn wait(mut self, end: Instant) -> Index {
        if let Ok(Ok(index)) = timeout_at(end, &mut self.woken).await {
            return index;
        }
        let _state = self.buffer.lock();
        self.woken.try_recv().unwrap_or(self.buffer.applied() + 1)
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        self.buffer.lock().waiters.remove(self.id);
    }
}

/// Well below the smallest message limit of a transport.
const PAGE_BYTES: usize = 256 << 10;
/// Limits how long a subscriber holds the lock that `apply` needs.
const SCANNED_MAX: usize = 512;

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use tokio::task::{JoinHandle, yield_now};

    use super::*;
    use crate::node::feed::Keys;

    /// The only event of an index. It counts its encodings.
    struct Counted(Index, &'static str, Arc<AtomicU64>);

    impl Unencoded for Counted {
        fn count(&self) -> usize {
            1
        }

        fn key(&self, _: usize) -> &[u8] {
            self.1.as_bytes()
        }

        fn encode(self: Box<Self>) -> Vec<Record> {
            self.2.fetch_add(1, Ordering::Relaxed);
            vec![Record { index: self.0, key: Some(self.1.into()), event: Bytes::new(), is_progress: false }]
        }
    }

    /// Publishes the next index, with an event that costs 1,000 bytes.
    fn publish(buffer: &Buffer, key: &'static str, encodings: &Arc<AtomicU64>) {
        let last = buffer.applied() + 1;
        let events = Box::new(Counted(last, key, Arc::clone(encodings)));
        let deferred = vec![Deferred { last, cost: 1000, events }];
        buffer.publish(Emitted { records: Vec::new(), deferred }, last);
    }

    fn poll(buffer: &Arc<Buffer>, index: Index, key: &'static str) -> JoinHandle<Events> {
        let buffer = Arc::clone(buffer);
        tokio::spawn(async move {
            let keys = KeySet::new(vec![Keys::one(key)]);
            match buffer.poll(Cursor { index, skip: 0 }, &keys, Duration::from_secs(2)).await {
                Some(Page::Events(events)) => events,
                other => panic!("{other:?}"),
            }
        })
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_events_that_a_poll_needs_are_encoded() {
        let buffer = Arc::new(Buffer::new(0, 16 << 20));
        let encodings = Arc::default();
        let waiting = poll(&buffer, 1, "quiet");
        yield_now().await;
        for index in 1..=2000 {
            publish(&buffer, if index == 1500 { "quiet" } else { "busy" }, &encodings);
        }
        assert_eq!(encodings.load(Ordering::Relaxed), 0);
        for page in [waiting.await.unwrap(), poll(&buffer, 1, "quiet").await.unwrap()] {
            assert_eq!(Vec::from_iter(page.items.iter().map(|item| item.at.index)), [1500]);
            assert_eq!(page.next, Cursor { index: 2001, skip: 0 });
        }
        assert_eq!(encodings.load(Ordering::Relaxed), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn quiet_polls_get_a_new_cursor_a_few_at_a_time_within_half_of_the_buffer() {
        let buffer = Arc::new(Buffer::new(0, 800_000));
        let encodings = Arc::default();
        // Its cursor is old already when it begins.
        for _ in 0..200 {
            publish(&buffer, "busy", &encodings);
        }
        let polls = Vec::from_iter((0..50).map(|_| poll(&buffer, 1, "quiet")));
        for _ in 200..800 {
            yield_now().await;
            publish(&buffer, "busy", &encodings);
        }
        let mut cursors = Vec::new();
        for poll in polls {
            cursors.push(poll.await.unwrap().next.index);
        }
        cursors.sort_unstable();
        assert!(cursors.iter().all(|index| (301..=402).contains(index)), "{cursors:?}");
        assert!(cursors.chunk_by(|a, b| a == b).all(|together| together.len() <= 5), "{cursors:?}");
    }
}
