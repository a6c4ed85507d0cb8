use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use bytes::Bytes;
use quorate_transport::error::Reason;
use quorate_transport::{CallError, Lane};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Link;
use crate::deadlines::Deadlines;

type Answer = Result<Bytes, CallError>;

/// The table of outstanding calls.
///
/// IDs increase per lane in send order, so the receiver can detect duplicates. A call's slot is its ID modulo
/// the table size, and IDs with an occupied slot are skipped. The table is at most half full. Doubling it
/// cannot create collisions.
pub(super) struct Calls {
    slots: Vec<Option<Call>>,
    live: usize,
    deadlines: Deadlines,
    /// The next number of each lane.
    next: [u32; 3],
    max: usize,
}

pub(super) struct Call {
    id: u32,
    /// The request's position in the queue, until it is sent.
    pub(super) queued: u64,
    answer: oneshot::Sender<Answer>,
    expires: Option<Instant>,
    /// Whether any of it may have left this node.
    pub(super) sent: bool,
}

impl Call {
    pub(super) fn ending(self, error: impl FnOnce(bool) -> CallError) -> Ended {
        let result = Err(error(self.sent));
        Ended { answer: Some((self.answer, result)) }
    }
}

/// A finished call. Dropping this wakes the caller, and must happen outside the lock.
pub(super) struct Ended {
    answer: Option<(oneshot::Sender<Answer>, Answer)>,
}

impl Drop for Ended {
    #[inline]
    fn drop(&mut self) {
        if let Some((answer, result)) = self.answer.take() {
            // An error only means that the caller has cancelled.
            let _ = answer.send(result);
        }
    }
}

impl Calls {
    pub(super) fn new(max: usize) -> Self {
        Self { slots: Vec::new(), live: 0, deadlines: Deadlines::default(), next: [0; 3], max }
    }

    /// Begins a call, unless too many are open.
    pub(super) fn begin(
        &mut self,
        lane: Lane,
        queued: u64,
        expires: Option<Instant>,
        answer: oneshot::Sender<Answer>,
    ) -> Option<u32> {
        if self.live >= self.max {
            return None;
        }
        if self.slots.len() < 2 * (self.live + 1) {
            self.grow();
        }
        let id = loop {
            let next = &mut self.next[lane.index()];
            let id = (lane.index() as u32) << NUMBER_BITS | *next;
            *next = (*next + 1) & NUMBER_MASK;
            if self.slots[place(id, self.slots.len())].is_none() {
                break id;
            }
        };
        let at = place(id, self.slots.len());
        self.slots[at] = Some(Call { id, queued, answer, expires, sent: false });
        self.live += 1;
        if let Some(expires) = expires {
            let slots = &self.slots;
            self.deadlines.add(expires, id, self.live, |at, id| {
                found(slots, id).is_some_and(|call| call.expires == Some(at))
            });
        }
        Some(id)
    }

    fn grow(&mut self) {
        let len = (2 * self.slots.len()).max(SLOTS_MIN);
        let before = std::mem::replace(&mut self.slots, (0..len).map(|_| None).collect());
        for call in before.into_iter().flatten() {
            let at = place(call.id, len);
            debug_assert!(self.slots[at].is_none(), "places that differ modulo n differ modulo 2n");
            self.slots[at] = Some(call);
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.live == 0
    }

    pub(super) fn is_one(&self) -> bool {
        self.live == 1
    }

    pub(super) fn earliest(&self) -> Option<Instant> {
        self.deadlines.earliest()
    }

    pub(super) fn take_passed(&mut self, now: Instant) -> Option<(u32, Call)> {
        let live = self.slots.iter().flatten().filter_map(|call| Some((call.expires?, call.id)));
        self.deadlines.look_ahead(now, live);
        while let Some((at, id)) = self.deadlines.take_passed(now) {
            // IDs wrap around, so the deadline identifies the call.
            if found(&self.slots, id).is_some_and(|call| call.expires == Some(at)) {
                return self.remove(id).map(|call| (id, call));
            }
        }
        None
    }

    #[inline]
    pub(super) fn remove(&mut self, id: u32) -> Option<Call> {
        if self.slots.is_empty() {
            return None;
        }
        let at = place(id, self.slots.len());
        let call = self.slots[at].take_if(|call| call.id == id)?;
        self.live -= 1;
        Some(call)
    }

    /// Marks a call as sent. Returns false if it has already ended.
    #[inline]
    pub(super) fn mark_sent(&mut self, id: u32) -> bool {
        if self.slots.is_empty() {
            return false;
        }
        let at = place(id, self.slots.len());
        match &mut self.slots[at] {
            Some(call) if call.id == id => {
                call.sent = true;
                true
            }
            _ => false,
        }
    }

    #[inline(always)]
    pub(super) fn end(&mut self, id: u32, result: Answer) -> Option<Ended> {
        self.remove(id).map(|call| Ended { answer: Some((call.answer, result)) })
    }

    /// Completes a call with its response. An unsent call cannot have one.
    #[inline(always)]
    pub(super) fn end_sent(&mut self, id: u32, result: Answer) -> Option<Ended> {
        if found(&self.slots, id)?.sent { self.end(id, result) } else { None }
    }

    /// Whether any was sent.
    pub(super) fn has_sent(&self) -> bool {
        self.live > 0 && self.slots.iter().flatten().any(|call| call.sent)
    }

    pub(super) fn end_all_sent(&mut self, why: Reason) -> Vec<Ended> {
        self.end_where(true, |_| CallError::Indeterminate(why))
    }

    pub(super) fn end_all_unsent(&mut self, why: Reason) -> Vec<Ended> {
        self.end_where(false, |_| CallError::NotSent(why))
    }

    fn end_where(&mut self, sent: bool, error: impl Fn(bool) -> CallError) -> Vec<Ended> {
        let mut ended = Vec::new();
        for slot in &mut self.slots {
            if let Some(call) = slot.take_if(|call| call.sent == sent) {
                self.live -= 1;
                ended.push(call.ending(&error));
            }
        }
        ended
    }
}

fn place(id: u32, len: usize) -> usize {
    // The length is a power of two.
    id as usize & (len - 1)
}

fn found(slots: &[Option<Call>], id: u32) -> Option<&Call> {
    if slots.is_empty() {
        return None;
    }
    slots[place(id, slots.len())].as_ref().filter(|call| call.id == id)
}

/// A call that awaits its response. Dropping it cancels the call.
pub(crate) struct Ticket {
    link: Arc<Link>,
    id: u32,
    answer: oneshot::Receiver<Answer>,
    ended: bool,
}

impl Ticket {
    pub(super) fn new(link: Arc<Link>, id: u32, answer: oneshot::Receiver<Answer>) -> Self {
        Self { link, id, answer, ended: false }
    }
}

impl Future for Ticket {
    type Output = Answer;

    #[inline]
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Answer> {
        let answer = std::task::ready!(Pin::new(&mut self.answer).poll(cx));
        self.ended = true;
        // A link completes every call that it drops. Otherwise the outcome would be unknown.
        Poll::Ready(answer.unwrap_or(Err(CallError::Indeterminate(Reason::Closed))))
    }
}

impl Drop for Ticket {
    #[inline]
    fn drop(&mut self) {
        if !self.ended {
            self.link.cancel(self.id);
        }
    }
}

/// The bits of a call ID that count within its lane. The two bits above them are the lane.
const NUMBER_BITS: u32 = 30;
const NUMBER_MASK: u32 = (1 << NUMBER_BITS) - 1;
/// The table's initial size.
const SLOTS_MIN: usize = 64;

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn begin(calls: &mut Calls, lane: Lane) -> Option<u32> {
        calls.begin(lane, 0, None, oneshot::channel().0)
    }

    #[test]
    fn call_ids_of_a_lane_increase_while_calls_stay_open() {
        let mut calls = Calls::new(1000);
        let stuck = begin(&mut calls, Lane::Normal).expect("there is room");
        let mut last = stuck;
        for _ in 0..1000 {
            let id = begin(&mut calls, Lane::Normal).expect("there is room");
            assert!(id > last, "{id} after {last}");
            last = id;
            assert!(calls.remove(id).is_some());
        }
        assert!(calls.remove(stuck).is_some());
    }

    #[test]
    fn call_ids_stay_unique_when_the_table_grows() {
        let mut calls = Calls::new(500);
        let mut seen = BTreeSet::new();
        for round in 0..500 {
            let id = begin(&mut calls, Lane::ALL[round % 3]).expect("there is room");
            assert!(seen.insert(id));
        }
        assert!(begin(&mut calls, Lane::Control).is_none(), "that is the limit");
        assert!(seen.into_iter().all(|id| calls.remove(id).is_some()));
        assert!(calls.is_empty());
    }

    #[test]
    fn call_ids_wrap_around() {
        let mut calls = Calls::new(4);
        calls.next[1] = NUMBER_MASK;
        let last = begin(&mut calls, Lane::Normal).expect("there is room");
        let first = begin(&mut calls, Lane::Normal).expect("there is room");
        assert_eq!((last, first), (1 << NUMBER_BITS | NUMBER_MASK, 1 << NUMBER_BITS));
    }
}
