use std::collections::VecDeque;

use bytes::Bytes;
use quorate_transport::{Body, Lane, Message};
use tokio::time::Instant;

use crate::frame::detached;

/// A message that waits to be sent.
pub(crate) struct Queued {
    pub(crate) message: Message,
    pub(crate) expires: Option<Instant>,
    /// The call that it begins; `None` for a one-way message.
    pub(crate) call: Option<u32>,
}

impl Queued {
    /// Copies small chunks so that they pin no read buffer, and returns the original body for dropping.
    #[cold]
    fn detach(&mut self) -> Self {
        let own = self.message.body.chunks().map(|chunk| detached(chunk, DETACHED_MAX));
        let own = Body::with_slices(Bytes::new(), own);
        let before = std::mem::replace(&mut self.message.body, own);
        Self { message: Message::new(self.message.protocol, before), expires: None, call: None }
    }
}

/// A queue for each lane, each bounded in messages and in bytes.
pub(super) struct Queues {
    lanes: [Queue; 3],
    messages_max: usize,
    bytes_max: usize,
}

#[derive(Default)]
struct Queue {
    /// The messages with their increasing positions. A removal from the middle leaves a gap.
    messages: VecDeque<(u64, Option<Queued>)>,
    gaps: usize,
    next: u64,
    bytes: usize,
    /// No one-way message in the queue expires before this.
    earliest: Option<Instant>,
}

impl Queue {
    fn len(&self) -> usize {
        self.messages.len() - self.gaps
    }

    #[inline(always)]
    fn pop(&mut self) -> Option<Queued> {
        loop {
            match self.messages.pop_front()?.1 {
                Some(queued) => {
                    self.bytes -= queued.message.body.len();
                    return Some(queued);
                }
                None => self.gaps -= 1,
            }
        }
    }

    fn remove(&mut self, place: u64) -> Option<Queued> {
        let at = self.messages.binary_search_by_key(&place, |(place, _)| *place).ok()?;
        let queued = self.messages[at].1.take()?;
        self.bytes -= queued.message.body.len();
        self.gaps += 1;
        if 2 * self.gaps > self.messages.len() {
            self.close_gaps();
        }
        Some(queued)
    }

    fn close_gaps(&mut self) {
        self.messages.retain(|(_, queued)| queued.is_some());
        self.gaps = 0;
    }

    /// Moves one-way messages that have expired by now to `dead`.
    fn expire(&mut self, now: Instant, dead: &mut Vec<Queued>) {
        self.earliest = None;
        for (_, place) in &mut self.messages {
            let Some(Queued { expires: Some(expires), call: None, .. }) = place else { continue };
            if *expires > now {
                self.earliest = self.earliest.into_iter().chain([*expires]).min();
            } else if let Some(queued) = place.take() {
                self.bytes -= queued.message.body.len();
                dead.push(queued);
            }
        }
        self.close_gaps();
    }
}

impl Queues {
    pub(super) fn new(messages_max: usize, bytes_max: usize) -> Self {
        Self { lanes: Default::default(), messages_max, bytes_max }
    }

    #[inline]
    pub(super) fn has_room(&self, lane: Lane, len: usize) -> bool {
        let queue = &self.lanes[lane.index()];
        queue.len() < self.messages_max && queue.bytes.saturating_add(len) <= self.bytes_max
    }

    /// The position of a lane's next message.
    pub(super) fn next(&self, lane: Lane) -> u64 {
        self.lanes[lane.index()].next
    }

    /// Adds a message. In a long queue, small chunks are copied and the originals moved to `left`.
    #[inline(always)]
    pub(super) fn push(&mut self, mut queued: Queued, left: &mut Vec<Queued>) {
        let queue = &mut self.lanes[queued.message.lane.index()];
        if queue.len() >= SLICES_MAX {
            left.push(queued.detach());
        }
        queue.bytes += queued.message.body.len();
        if queued.call.is_none() {
            queue.earliest = queue.earliest.into_iter().chain(queued.expires).min();
        }
        queue.messages.push_back((queue.next, Some(queued)));
        queue.next += 1;
    }

    /// Moves a lane's expired one-way messages to `dead`. It scans only if there may be any. Calls are
    /// removed when their deadlines fail them.
    pub(super) fn expire(&mut self, lane: Lane, now: Instant, dead: &mut Vec<Queued>) {
        let queue = &mut self.lanes[lane.index()];
        if queue.earliest.is_some_and(|earliest| earliest <= now) {
            queue.expire(now, dead);
        }
    }

    /// Removes the message at this position of a lane, if it is still queued.
    pub(super) fn remove(&mut self, lane: usize, place: u64) -> Option<Queued> {
        self.lanes.get_mut(lane)?.remove(place)
    }

    /// Dequeues from the most urgent non-empty lane among the first `lanes`.
    #[inline(always)]
    pub(super) fn pop(&mut self, lanes: usize) -> Option<Queued> {
        self.lanes[..lanes].iter_mut().find(|queue| queue.len() > 0)?.pop()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether nothing waits on the control lane.
    pub(super) fn is_control_empty(&self) -> bool {
        self.lanes[Lane::Control.index()].len() == 0
    }

    /// How many messages wait.
    pub(super) fn len(&self) -> usize {
        self.lanes.iter().map(Queue::len).sum()
    }

    pub(super) fn clear(&mut self) -> Vec<Queued> {
        let messages = self.lanes.iter_mut().flat_map(|queue| {
            queue.gaps = 0;
            queue.bytes = 0;
            queue.earliest = None;
            std::mem::take(&mut queue.messages)
        });
        messages.filter_map(|(_, queued)| queued).collect()
    }
}

/// How many of a lane's messages may pin read buffers. Copying the messages of a short queue would only waste
/// time.
const SLICES_MAX: usize = 256;
/// Beyond that, slices up to this length are copied. It is a quarter of a read buffer.
const DETACHED_MAX: usize = 16 << 10;
