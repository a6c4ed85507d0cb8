//! What an attempt's result says about its backend.

use std::time::Duration;

use http::{HeaderMap, StatusCode};
use quorate_resilience::Verdict;
use tokio::time::Instant;

use crate::Pick;
use crate::balancer::lock;

/// What has gone wrong since a backend's last good response.
#[derive(Default)]
pub(crate) struct Trouble {
    since: Option<Instant>,
    has_timed_out: bool,
}

/// Trouble that lasts this long is not a burst.
const PATIENCE: Duration = Duration::from_secs(1);

impl<T> Pick<T> {
    /// Records a response head or trailers. Returns whether the server is throttling this caller.
    pub(crate) fn record_verdict(
        &mut self,
        verdict: Verdict,
        status: StatusCode,
        headers: &HeaderMap,
    ) -> bool {
        let status = || (status.as_u16(), headers.get("grpc-status").map(|status| status.as_bytes()));
        match verdict {
            Verdict::Failure(failure) if !matches!(status(), (408 | 429, _) | (200, Some(b"8"))) => {
                self.note_trouble(false);
                match status() {
                    // A backend that sheds a burst is working.
                    _ if failure.hint().is_some() && !self.keeps_failing() => self.note_rejection(),
                    (502..=504, _) | (200, Some(b"14")) => self.failure(),
                    _ => self.error(),
                }
                false
            }
            verdict => {
                *lock(&self.slot.trouble) = Trouble::default();
                let is_throttled = matches!(verdict, Verdict::Failure(_));
                if is_throttled {
                    self.note_rejection();
                }
                self.responded();
                is_throttled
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
        lock(&self.slot.trouble).since.is_some_and(|since| since.elapsed() >= PATIENCE)
    }

    /// Whether the latest attempt timed out.
    pub(super) fn seems_frozen(&self) -> bool {
        lock(&self.slot.trouble).has_timed_out
    }

    fn note_trouble(&self, has_timed_out: bool) {
        let mut trouble = lock(&self.slot.trouble);
        *trouble = Trouble { since: Some(trouble.since.unwrap_or_else(Instant::now)), has_timed_out };
    }
}
