//! Active health checks over a backend's own transport.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;

use bytes::Bytes;
use http::{Request, Uri, Version};
use http_body::Body;

use super::transport::Transport;
use super::{BoxError, Endpoint, ReplayBody};
use crate::Error;

#[derive(Clone)]
pub(super) enum HealthCheck {
    Http(Uri),
    /// The framed `grpc.health.v1.HealthCheckRequest`.
    Grpc(Bytes),
}

/// Reconnects unless the check passes, because a timeout drops the check, and its connection may be dead.
struct Suspect<'a>(&'a Endpoint, Option<Arc<Transport>>);

impl HealthCheck {
    pub(super) fn http(uri: &str) -> Result<Self, Error> {
        let parsed =
            uri.parse().ok().filter(|uri: &Uri| uri.authority().is_none() && uri.path().starts_with('/'));
        let range = "a path that starts with `/`";
        parsed.map(Self::Http).ok_or_else(|| Error::Config {
            field: "health_check",
            range,
            value: format!("{uri:?}"),
        })
    }

    pub(super) fn grpc(service: &str) -> Result<Self, Error> {
        let Ok(length @ ..128) = u8::try_from(service.len()) else {
            let value = format!("{service:?}");
            return Err(Error::Config { field: "grpc_health_check", range: "at most 127 bytes", value });
        };
        // No compression, the message's length, and field 1 as a string.
        Ok(Self::Grpc([&[0, 0, 0, 0, length + 2, 0x0a, length], service.as_bytes()].concat().into()))
    }

    pub(super) async fn passes(self, endpoint: Endpoint, is_http2: bool) -> bool {
        let transport = endpoint.transport();
        let mut suspect = Suspect(&endpoint, Some(transport.clone()));
        let result = self.ask(&endpoint, &transport, is_http2).await;
        suspect.1.take_if(|_| result.is_ok());
        result.unwrap_or_else(|error| {
            tracing::debug!(?endpoint, %error, "a health check got no response");
            false
        })
    }

    async fn ask(self, endpoint: &Endpoint, transport: &Transport, is_http2: bool) -> Result<bool, BoxError> {
        let version = if is_http2 { Version::HTTP_2 } else { Version::HTTP_11 };
        let request = match &self {
            Self::Http(uri) => Request::get(endpoint.uri(uri)).version(version).body(ReplayBody::default()),
            Self::Grpc(message) => {
                Request::post(endpoint.uri(&Uri::from_static("/grpc.health.v1.Health/Check")))
                    .version(Version::HTTP_2)
                    .header("content-type", "application/grpc")
                    .header("te", "trailers")
                    .body(message.clone().into())
            }
        };
        let (head, mut body) = transport.send(request?).await?.into_parts();
        endpoint.note_connection(&head.extensions);
        let mut start = Vec::new();
        while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await {
            start.extend(frame?.into_data().unwrap_or_default().into_iter().take(7 - start.len()));
        }
        // In gRPC, after five bytes of framing: field 1 is `SERVING`.
        Ok(head.status.is_success() && (matches!(self, Self::Http(_)) || start.get(5..) == Some(&[0x08, 1])))
    }
}

impl Drop for Suspect<'_> {
    fn drop(&mut self) {
        if let Some(transport) = &self.1 {
            self.0.reconnect(transport);
        }
    }
}
