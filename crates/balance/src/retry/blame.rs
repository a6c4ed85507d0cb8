//! What an attempt's result says about its backend.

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
    /// The sessions of the latest errors. A good response keeps them.
    keys: [Option<KeyHash>; 8],
}

/// What tells a request that fails anywhere from a fault of its backend.
#[derive(Clone, Copy, Default)]
pub(crate) struct Origin {
    pub(crate) session: Option<KeyHash>,
    /// Whether the request has failed before. A standby may get no other requests.
    pub(crate) is_retry: bool,
}

impl Trouble {
    /// Notes a session's error. Returns whether it has had one lately.
    fn repeats(&mut self, key: KeyHash) -> bool {
        let known = self.keys.iter().position(|known| *known == Some(key));
        let last = known.unwrap_or(self.keys.len() - 1);
        self.keys[..=last].rotate_right(1);
        self.keys[0] = Some(key);
        known.is_some()
    }
}

impl<T> Pick<T> {
    /// Records a response head or trailers.
    pub(crate) fn record_verdict(
        &mut self,
        verdict: Verdict,
        status: StatusCode,
        headers: &HeaderMap,
        origin: Origin,
    ) {
        let grpc_status = headers.get("grpc-status").map(|status| status.as_bytes());
        match verdict {
            Verdict::Failure(failure) if !is_throttled(status, headers) => {
                self.note_trouble(false);
                match (status.as_u16(), grpc_status) {
                    // A backend that sheds a burst is working.
                    _ if failure.hint().is_some() && !self.keeps_failing() => self.note_rejection(),
                    (502..=504, _) | (200, Some(b"14")) => self.failure(),
                    _ => self.record_ambiguous(origin),
                }
            }
            // `UNIMPLEMENTED` from one backend alone is a server of another service, which passes its health checks.
            _ if grpc_status == Some(b"12") => self.record_ambiguous(origin),
            verdict => {
                lock(&self.slot.trouble).since = None;
                if matches!(verdict, Verdict::Failure(_)) {
                    self.note_rejection();
                }
                self.responded();
            }
        }
    }

    /// Records an error that the request may have caused.
    pub(super) fn record_ambiguous(&mut self, origin: Origin) {
        // With affinity, the other backends do not see one session's bad requests.
        let is_known_session = origin.session.is_some_and(|key| lock(&self.slot.trouble).repeats(key));
        if origin.is_retry || is_known_session { self.note_rejection() } else { self.error() }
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

    pub(super) fn note_trouble(&self, has_timed_out: bool) {
        let mut trouble = lock(&self.slot.trouble);
        trouble.since.get_or_insert_with(Instant::now);
        trouble.has_timed_out = has_timed_out;
    }
}
