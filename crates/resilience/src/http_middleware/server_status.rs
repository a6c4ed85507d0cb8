//! Classification of a server's own responses.

use http::{HeaderValue, Response};

use super::ByStatus;
use crate::error::Rejected;
use crate::pipeline::{Judge, Verdict};

/// A result classifier for a layer around a server's own handlers. [`LoadShedLayer`](super::LoadShedLayer)
/// uses it.
///
/// One client must not lower an adaptive limit or open a circuit breaker for all. So it differs from
/// [`ByStatus`] in not counting these responses as failures:
///
/// - any 4xx, including 408 and 429;
/// - gRPC `RESOURCE_EXHAUSTED`, a user's quota, and `DEADLINE_EXCEEDED`, which depends on the client's
///   deadline;
/// - a rejection by an inner layer, such as one route's own limit.
///
/// A handler reports overload with 503 or `UNAVAILABLE`.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct ByServerStatus;

impl<B, E> Judge<Response<B>, E> for ByServerStatus {
    fn judge(&self, result: &Result<Response<B>, E>) -> Verdict {
        let is_ignored = result.as_ref().is_ok_and(|response| {
            response.status().is_client_error()
                // gRPC's DEADLINE_EXCEEDED and RESOURCE_EXHAUSTED.
                || matches!(
                    response.headers().get("grpc-status").map(HeaderValue::as_bytes),
                    Some(b"4" | b"8")
                )
                || response.extensions().get::<Rejected>().is_some()
        });
        if is_ignored { Verdict::IGNORE } else { ByStatus.judge(result) }
    }
}
