//! Responses to requests that the inner service does not answer.

use std::time::Duration;

use http::header::{CONTENT_TYPE, RETRY_AFTER};
use http::{HeaderMap, HeaderValue, Response, StatusCode};

use crate::error::{Rejected, RejectedBy};

/// Why a layer answers a request itself.
#[derive(Clone, Copy)]
pub(super) enum Refusal {
    Rejected(Rejected),
    TimedOut,
    /// The server did not record the peer's address.
    NoPeer,
}

/// The protocol in which a request expects its status.
#[derive(Clone, Copy)]
pub(super) enum Protocol {
    Http,
    /// Holds the media type of the response.
    Grpc(&'static str),
}

impl Protocol {
    pub(super) fn of(request: &HeaderMap) -> Self {
        let content_type = request.get(CONTENT_TYPE).map_or(&[][..], HeaderValue::as_bytes);
        ["application/grpc-web-text", "application/grpc-web", "application/grpc"]
            .into_iter()
            .find(|media_type| content_type.starts_with(media_type.as_bytes()))
            .map_or(Self::Http, Self::Grpc)
    }
}

impl Refusal {
    pub(super) fn into_response<B: Default>(self, protocol: Protocol) -> Response<B> {
        let mut response = Response::new(B::default());
        let (status, grpc_status, message) = self.status();
        let wait = match self {
            Self::Rejected(rejected) => {
                response.extensions_mut().insert(rejected);
                Some(rejected.retry_after.unwrap_or(WAIT_IF_UNKNOWN))
            }
            Self::TimedOut | Self::NoPeer => None,
        };
        let message = HeaderValue::from_static(message);
        let headers = response.headers_mut();
        match protocol {
            Protocol::Http => {
                headers.insert("x-error", message);
                if let Some(wait) = wait {
                    headers.insert(RETRY_AFTER, round_up(wait, Duration::from_secs(1)));
                }
                *response.status_mut() = status;
            }
            // A trailers-only response, whose HTTP status is 200.
            Protocol::Grpc(media_type) => {
                headers.insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
                headers.insert("grpc-status", grpc_status.into());
                headers.insert("grpc-message", message);
                if let Some(wait) = wait {
                    headers.insert("grpc-retry-pushback-ms", round_up(wait, Duration::from_millis(1)));
                }
            }
        }
        response
    }

    /// The HTTP status, the gRPC status and a message.
    fn status(&self) -> (StatusCode, u16, &'static str) {
        match self {
            Self::Rejected(Rejected { reason: RejectedBy::RateLimited, .. }) => {
                (StatusCode::TOO_MANY_REQUESTS, GRPC_RESOURCE_EXHAUSTED, "rate limit exceeded")
            }
            Self::Rejected(_) => (StatusCode::SERVICE_UNAVAILABLE, GRPC_UNAVAILABLE, "server overloaded"),
            Self::TimedOut => (
                StatusCode::SERVICE_UNAVAILABLE,
                GRPC_DEADLINE_EXCEEDED,
                "timed out; the request may have taken effect",
            ),
            Self::NoPeer => (
                StatusCode::INTERNAL_SERVER_ERROR,
                GRPC_INTERNAL,
                "RateLimitLayer found no peer address; with axum, serve `into_make_service_with_connect_info`, \
                 or enable the feature `axum` for `MockConnectInfo`",
            ),
        }
    }
}

/// Rounds up, so that a client that obeys does not return too early.
fn round_up(wait: Duration, unit: Duration) -> HeaderValue {
    u64::try_from(wait.as_nanos().div_ceil(unit.as_nanos())).unwrap_or(u64::MAX).max(1).into()
}

const GRPC_DEADLINE_EXCEEDED: u16 = 4;
const GRPC_RESOURCE_EXHAUSTED: u16 = 8;
const GRPC_INTERNAL: u16 = 13;
const GRPC_UNAVAILABLE: u16 = 14;

const WAIT_IF_UNKNOWN: Duration = Duration::from_secs(1);
