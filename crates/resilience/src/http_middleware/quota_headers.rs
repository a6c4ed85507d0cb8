//! The `RateLimit` and `RateLimit-Policy` headers of draft-ietf-httpapi-ratelimit-headers.

use std::time::Duration;

use http::{HeaderMap, HeaderValue};

use crate::rate_limit::Quota;

/// One response's values of the two headers.
pub(super) struct QuotaHeaders {
    policy: HeaderValue,
    limit: HeaderValue,
}

/// A quota as the draft describes it.
#[derive(Clone)]
pub(super) struct Policy {
    /// Derived from the quota, so that nested layers differ.
    name: Box<str>,
    header: HeaderValue,
}

impl Policy {
    pub(super) fn of(quota: Quota) -> Self {
        // The window is in whole seconds, so scale the permits to it.
        let window = seconds(quota.per());
        let permits = u128::from(quota.permits()) * window * NANOS / quota.per().as_nanos();
        let name = format!("\"{permits}-per-{window}s\"");
        Self { header: value(format!("{name};q={permits};w={window}")), name: name.into() }
    }

    /// The headers for a client that has `remaining` permits, and gains another after `refill`.
    pub(super) fn headers(&self, remaining: u32, refill: Duration) -> QuotaHeaders {
        let limit = value(format!("{};r={remaining};t={}", self.name, seconds(refill)));
        QuotaHeaders { policy: self.header.clone(), limit }
    }
}

impl QuotaHeaders {
    /// Both headers are lists, so an inner layer's entries stay.
    pub(super) fn append_to(self, headers: &mut HeaderMap) {
        headers.append("ratelimit-policy", self.policy);
        headers.append("ratelimit", self.limit);
    }
}

/// Rounds up, as `Retry-After` does.
fn seconds(duration: Duration) -> u128 {
    duration.as_nanos().div_ceil(NANOS).max(1)
}

fn value(text: String) -> HeaderValue {
    text.try_into().expect("it is visible ASCII")
}

const NANOS: u128 = 1_000_000_000;
