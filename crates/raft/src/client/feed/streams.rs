//! Fetches events for subscriptions, in the background.
//!
//! Each subscription has a [`Queue`] of fetched events, and a cursor: its position in the feed. A [`Stream`]
//! is a task that fills many queues with one long poll at a time. It asks for the keys of all its queues from
//! their lowest cursor on, and each queue takes its own part of the page that comes back.
//!
//! A queue with a backlog would hold back the others of its stream. It therefore moves to a stream of
//! [`Kind::Behind`], and returns to one of [`Kind::Current`] when it has caught up.

use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use futures_util::future::{Either, select};
use tokio::sync::mpsc::{UnboundedReceiver, WeakUnboundedSender, unbounded_channel};
use tokio::time::{Instant, sleep_until};

use super::FeedError;
use super::queue::{Queue, StreamSender};
use crate::client::{Link, runtime_id};
use crate::node::feed::buffer::{Buffer, Cursor, Page};
use crate::node::feed::key_set::KeySet;
use crate::types::read_token::ReadToken;

/// The streams of one client, or of one subscription on a member.
pub(crate) struct Streams {
    origin: Origin,
    /// The streams of `Kind::Current`, each with the runtime that runs it. Only these are shared with later
    /// subscriptions.
    current: Mutex<Vec<(Option<tokio::runtime::Id>, WeakStreamSender)>>,
}

pub(crate) enum Origin {
    Member(Arc<Buffer>),
    Client(Arc<Link>),
}

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Kind {
    /// At the end of the feed.
    Current,
    /// For queues that have a backlog, so that it does not delay the others.
    Behind,
}

type WeakStreamSender = WeakUnboundedSender<Weak<Queue>>;

impl Streams {
    pub(crate) fn new(origin: Origin) -> Arc<Self> {
        Arc::new(Self { origin, current: Mutex::default() })
    }

    /// Returns a stream of this kind that has room for another queue. It starts one if there is none.
    pub(super) fn find_stream(self: &Arc<Self>, kind: Kind) -> StreamSender {
        let mut current = self.current.lock().unwrap_or_else(PoisonError::into_inner);
        current.retain(|(_, stream)| stream.strong_count() > 0);
        let runtime = runtime_id();
        if kind == Kind::Current {
            for (its_runtime, stream) in current.iter() {
                // Each queue holds one sender.
                if *its_runtime != runtime || stream.strong_count() >= QUEUES_MAX {
                    continue;
                }
                if let Some(sender) = stream.upgrade().filter(|sender| !sender.is_closed()) {
                    return sender;
                }
            }
        }
        let (sender, joins) = unbounded_channel();
        if kind == Kind::Current {
            current.push((runtime, sender.downgrade()));
        }
        drop(current);
        let stream = Stream {
            streams: Arc::clone(self),
            kind,
            joins,
            queues: Vec::new(),
            joined: Vec::new(),
            was_full: kind == Kind::Behind,
        };
        tokio::spawn(stream.run());
        sender
    }

    /// Fetches one page, with a token that names its log. If `waits`, this is a long poll, which waits for an
    /// event.
    async fn poll(&self, cursor: Cursor, keys: KeySet, waits: bool) -> Result<(Page, ReadToken), FeedError> {
        // A stream that never has to wait must still let other tasks run.
        tokio::task::consume_budget().await;
        match &self.origin {
            Origin::Member(buffer) => {
                let wait = if waits { MEMBER_WAIT } else { Duration::ZERO };
                Ok((buffer.poll(cursor, &keys, wait).await.ok_or(FeedError::Stopped)?, ReadToken::default()))
            }
            Origin::Client(link) => Ok(link.poll(cursor, keys, waits).await?),
        }
    }
}

struct Stream {
    streams: Arc<Streams>,
    kind: Kind,
    joins: UnboundedReceiver<Weak<Queue>>,
    /// The queues that the poll in flight is for.
    queues: Vec<Weak<Queue>>,
    /// The queues that have joined since that poll began.
    joined: Vec<Weak<Queue>>,
    /// Whether more events followed the last page.
    was_full: bool,
}

impl Stream {
    /// Polls until the last queue has left, which closes `joins`.
    ///
    /// A new queue interrupts a poll that waits. The next poll does not wait, so a series of joins starves no
    /// queue. The interruption comes at once, unless the last poll that waited was interrupted too, and no
    /// event has arrived since.
    async fn run(mut self) {
        let mut waits = false;
        let mut was_interrupted = false;
        loop {
            self.queues.append(&mut self.joined);
            self.queues.extend(std::iter::from_fn(|| self.joins.try_recv().ok()));
            let Some((cursor, keys)) = self.request() else {
                let Some(queue) = self.joins.recv().await else { return };
                self.joined.push(queue);
                continue;
            };
            let result = {
                let start = Instant::now();
                let Self { streams, joins, joined, .. } = &mut self;
                // Yields `None` if `joins` closes. A poll that does not wait is never interrupted by a join,
                // so the loop then only collects the new queues.
                let interruption = async {
                    while joined.is_empty() || !waits {
                        joined.retain(|queue| queue.strong_count() > 0);
                        joined.push(joins.recv().await?);
                    }
                    if was_interrupted {
                        sleep_until(start + POLL_TIME_MIN).await;
                    }
                    Some(())
                };
                match select(pin!(streams.poll(cursor, keys, waits)), pin!(interruption)).await {
                    Either::Left((result, _)) => Some(result),
                    // A new queue has interrupted the poll.
                    Either::Right((Some(()), _)) => None,
                    // The last queue has left.
                    Either::Right((None, _)) => return,
                }
            };
            let has_events = matches!(&result, Some(Ok((Page::Events(page), _))) if !page.items.is_empty());
            if waits || has_events {
                was_interrupted = result.is_none();
            }
            waits = result.is_some() && self.kind != Kind::Behind;
            if let Some(result) = result {
                self.deliver(&result);
            }
        }
    }

    /// The lowest cursor, and the keys of all queues. `None` if there is no queue.
    fn request(&mut self) -> Option<(Cursor, KeySet)> {
        self.queues.retain(|queue| queue.strong_count() > 0);
        let queues = self.queues.iter().filter_map(Weak::upgrade);
        let (cursors, keys): (Vec<_>, Vec<_>) =
            queues.map(|queue| (queue.lock().cursor, queue.keys.clone())).unzip();
        Some((cursors.into_iter().min()?, KeySet::covering(keys)))
    }

    /// Hands each queue its part of a result, and moves those that need another stream.
    fn deliver(&mut self, result: &Result<(Page, ReadToken), FeedError>) {
        let mut deliveries = Vec::new();
        for queue in self.queues.drain(..).filter_map(|queue| queue.upgrade()) {
            let delivery = queue.change(|state| {
                let mut bytes = 0;
                match result {
                    Ok((page, token)) => bytes = state.receive(&queue.keys, page, *token),
                    Err(error) => state.fail(error.clone()),
                }
                // A queue leaves its stream when it is full, or has failed permanently.
                state.stream.is_some().then_some((state.cursor, bytes))
            });
            if let Some((cursor, bytes)) = delivery {
                deliveries.push(Delivery { queue, cursor, bytes });
            }
        }
        let (has_more, next) = match result {
            Ok((Page::Events(page), _)) => (Some(page.has_more), page.next),
            _ => (None, Cursor::default()),
        };
        let is_full = has_more == Some(true);
        let was_full = std::mem::replace(&mut self.was_full, is_full);
        if self.kind == Kind::Behind && has_more == Some(false) {
            for delivery in &deliveries {
                delivery.queue.join(self.streams.find_stream(Kind::Current));
            }
        } else if is_full {
            self.split(deliveries, next, was_full);
        } else {
            self.queues.extend(deliveries.iter().map(|delivery| Arc::downgrade(&delivery.queue)));
        }
    }

    /// After a full page that ends at `next`, moves the queues with a backlog away from the others.
    /// `is_repeated` says whether the page before was full too.
    fn split(&mut self, deliveries: Vec<Delivery>, next: Cursor, is_repeated: bool) {
        // If some queues are past the page, the backlog belongs to the rest, which hold them back. If all are
        // at its end, the backlog belongs to the queues that took more bytes than the mean.
        let is_any_ahead = deliveries.iter().any(|delivery| delivery.cursor > next);
        let total = deliveries.iter().map(|delivery| delivery.bytes).sum::<usize>();
        let count = deliveries.len();
        let (busy, others): (Vec<_>, Vec<_>) = deliveries.into_iter().partition(|delivery| {
            if is_any_ahead { delivery.cursor == next } else { delivery.bytes * count > total }
        });
        // A page shows only a few of many busy queues, so a queue that got nothing may have a backlog too.
        // These n queues move to about √n streams of √n each. A group without a backlog returns after one
        // poll.
        let (unknown, staying): (Vec<_>, Vec<_>) =
            others.into_iter().partition(|delivery| is_repeated && !is_any_ahead && delivery.bytes == 0);
        for group in unknown.chunks(unknown.len().isqrt().max(1)).chain(busy.chunks(QUEUES_MAX)) {
            let sender = self.streams.find_stream(Kind::Behind);
            for delivery in group {
                delivery.queue.join(sender.clone());
            }
        }
        self.queues.extend(staying.iter().map(|delivery| Arc::downgrade(&delivery.queue)));
    }
}

/// A queue after a page: its new cursor, and how many bytes of the page it has taken.
struct Delivery {
    queue: Arc<Queue>,
    cursor: Cursor,
    bytes: usize,
}

/// If the runtime shuts down, a subscription that is used on another one joins a new stream there.
impl Drop for Stream {
    fn drop(&mut self) {
        self.joins.close();
        let queues = self.queues.drain(..).chain(self.joined.drain(..));
        for queue in queues.chain(std::iter::from_fn(|| self.joins.try_recv().ok())) {
            if let Some(queue) = queue.upgrade() {
                queue.change(|state| state.stream = None);
            }
        }
    }
}

/// Bounds the size of a request, and the work of matching an event.
const QUEUES_MAX: usize = 256;
/// Spaces the interruptions of a series, because a server may not learn that a poll was cancelled.
const POLL_TIME_MIN: Duration = Duration::from_millis(10);
/// The longest wait of a poll of a member's own buffer.
const MEMBER_WAIT: Duration = Duration::from_secs(3600);
