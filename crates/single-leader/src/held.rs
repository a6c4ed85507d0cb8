//! Requests that wait for a restarted leader to resume.

use std::collections::VecDeque;

use quorate_core::Time;

use super::config::Acknowledge;
use super::context::Ctx;
use super::error::Error;
use super::io::{Request, RequestId};

/// A client's request.
#[derive(Clone, Debug)]
pub(crate) struct Call {
    pub(crate) id: RequestId,
    pub(crate) request: Request,
    pub(crate) deadline: Time,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Held(VecDeque<Call>);

impl Held {
    /// Returns a new call if it can start. A write does not overtake held requests.
    pub(crate) fn admit(&mut self, cx: &mut Ctx, call: Call) -> Option<Call> {
        let is_behind = call.is_write() && !self.0.is_empty();
        let limit = cx.config.writes_max;
        if !is_behind && !call.must_wait(cx) {
            return Some(call);
        }
        if self.0.len() >= limit {
            cx.reply(call.id, Err(Error::Overloaded { limit }));
        } else {
            self.0.push_back(call);
        }
        None
    }

    /// Removes all calls. Pass each to [`retry`](Self::retry).
    pub(crate) fn take(&mut self) -> VecDeque<Call> {
        std::mem::take(&mut self.0)
    }

    /// Returns a held call if it can start, and otherwise expires it or holds it again.
    pub(crate) fn retry(&mut self, cx: &mut Ctx, call: Call) -> Option<Call> {
        if call.deadline <= cx.now {
            cx.reply(call.id, Err(Error::Stale));
        } else if call.must_wait(cx) {
            self.0.push_back(call);
        } else {
            return Some(call);
        }
        None
    }

    /// The acknowledgement modes that held writes set for themselves.
    pub(crate) fn overrides(&self) -> impl Iterator<Item = Acknowledge> {
        self.0.iter().filter_map(|call| match call.request {
            Request::Write { acknowledge, .. } => acknowledge,
            _ => None,
        })
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.0.iter().map(|call| call.deadline).min()
    }
}

impl Call {
    fn is_write(&self) -> bool {
        matches!(self.request, Request::Write { .. })
    }

    fn must_wait(&self, cx: &Ctx) -> bool {
        self.is_write() && (cx.is_unverified || cx.is_restored_leader())
    }
}
