//! Remembers recent requests for dots, so that a repeated message does not become a second write.

use std::collections::{BTreeMap, VecDeque};

use super::Ticket;
use crate::replication::context::Ctx;
use crate::types::error::Refusal;
use crate::types::message::CallId;

/// Recent requests for dots, and the refusals among them.
#[derive(Clone, Debug, Default)]
pub(super) struct DotRequests {
    known: BTreeMap<CallId, Option<Refusal>>,
    order: VecDeque<CallId>,
    /// The number of requests that were ever noted.
    pub(super) count: u64,
}

/// What became of an earlier copy of a request.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Earlier {
    Admitted,
    Refused(Refusal),
}

impl DotRequests {
    /// Remembers a request. Returns `None` if it is new.
    pub(super) fn note(&mut self, call: CallId) -> Option<Earlier> {
        if let Some(refusal) = self.known.get(&call) {
            return Some(refusal.map_or(Earlier::Admitted, Earlier::Refused));
        }
        self.known.insert(call, None);
        self.order.push_back(call);
        self.count += 1;
        if self.order.len() > REQUESTS_MAX {
            let oldest = self.order.pop_front().expect("the queue is full");
            self.known.remove(&oldest);
        }
        assert_eq!(self.known.len(), self.order.len(), "the map and the queue have the same requests");
        None
    }

    /// Whether [`note`](Self::note) can tell if a request with this ticket is new.
    pub(super) fn can_detect_repeat(&self, cx: &Ctx, call: &CallId, ticket: Ticket) -> bool {
        let is_recent =
            self.count.checked_sub(ticket.position).is_some_and(|since| since < REQUESTS_MAX as u64);
        self.known.contains_key(call) || (ticket.boot == cx.boot && is_recent)
    }

    pub(super) fn refusal(&self, call: &CallId) -> Option<Refusal> {
        self.known.get(call).copied().flatten()
    }

    pub(super) fn refuse(&mut self, call: CallId, refusal: Refusal) {
        if let Some(outcome) = self.known.get_mut(&call) {
            *outcome = Some(refusal);
        }
    }
}

/// How many requests for dots are remembered, so that a duplicated message gets no second dot.
const REQUESTS_MAX: usize = 16_384;
