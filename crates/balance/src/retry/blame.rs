//! What an attempt's result says about its backend.

use std::mem::replace;

use http::{HeaderMap, StatusCode};
use quorate_resilience::Verdict;
use quorate_resilience::http_middleware::internal::is_throttled;
use tokio::time::Instant;

use crate::balancer::lock;
use crate::results::BURST_MAX;
use crate::{KeyHash, Pick};

/// What has gone wrong since a backend's last good response.
#[derive(Default)]
pub(crate) struct Trouble {
    since: Option<Instant>,
    has_timed_out: bool,
    /// The session of the latest error. A good response keeps it.
    key: Option<KeyHash>,
}

impl<T> Pick<T> {
    /// Records a response head or trailers. `key` is the request's session.
    pub(crate) fn record_verdict(
        &mut self,
        verdict: Verdict,
        status: StatusCode,
        headers: &HeaderMap,
        key: Option<KeyHash>,
    ) {
        match verdict {
            Verdict::Failure(failure) if !is_throttled(status, headers) => {
                self.note_trouble(false);
                // With affinity, the other backends do not see one session's bad requests.
                let is_same_session = key.is_some() && replace(&mut lock(&self.slot.trouble).key, key) == key;
                match (status.as_u16(), headers.get("grpc-status").map(|status| status.as_bytes())) {
                    // A backend that sheds a burst is working.
                    _ if failure.hint().is_some() && !self.keeps_failing() => self.note_rejection(),
                    (502..=504, _) | (200, Some(b"14")) => self.failure(),
                    _ if is_same_session => self.note_rejection(),
                    _ => self.error(),
                }
            }
            verdict => {
                lock(&self.slot.trouble).since = None;
                if matches!(verdict, Verdict::Failure(_)) {
                    self.note_rejection();
                }
                self.responded();
            }
        }
    }

    /// Records a failure without a complete response.
    pub(crate) fn record_failure(&mut self, has_timed_out: bool) {
        self.note_trouble(has_timed_out);
        self.failure();
    }

    /// Whether the latest attempt failed.
    pub(super) fn has_just_failed(&self) -> bool {
        lock(&self.slot.trouble).since.is_some()
    }

    /// Whether all attempts have failed for longer than a burst lasts.
    pub(super) fn keeps_failing(&self) -> bool {
        lock(&self.slot.trouble).since.is_some_and(|since| since.elapsed() >= BURST_MAX)
    }

    /// Whether the latest attempt timed out.
    pub(super) fn seems_frozen(&self) -> bool {
        let trouble = lock(&self.slot.trouble);
        trouble.since.is_some() && trouble.has_timed_out
    }

    fn note_trouble(&self, has_timed_out: bool) {
        let mut trouble = lock(&self.slot.trouble);
        trouble.since.get_or_insert_with(Instant::now);
        trouble.has_timed_out = has_timed_out;
    }
}
