//! Active health checks over a backend's own transport.

use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Once};

use bytes::Bytes;
use http::header::{CONTENT_TYPE, TE};
use http::{HeaderMap, Request, Uri, Version};
use http_body::Body;
use quorate_driver::InvalidConfig;

use super::transport::Transport;
use super::{BoxError, Endpoint, ReplayBody};
use crate::Error;

#[derive(Clone)]
pub(super) enum HealthCheck {
    Http(Uri),
    /// The name of the service, and the one warning of a server that cannot answer.
    Grpc(Arc<str>, Arc<Once>),
}

/// Reconnects unless the check passes, because a timeout drops the check, and its connection may be dead.
struct Suspect<'a>(&'a Endpoint, Option<Arc<Transport>>);

impl HealthCheck {
    pub(super) fn http(uri: &str) -> Result<Self, Error> {
        let parsed =
            uri.parse().ok().filter(|uri: &Uri| uri.authority().is_none() && uri.path().starts_with('/'));
        let range = "a path that starts with `/`";
        parsed.map(Self::Http).ok_or_else(|| InvalidConfig::new("health_check", uri, range).into())
    }

    pub(super) fn grpc(service: &str) -> Result<Self, Error> {
        InvalidConfig::require(service.len() <= 127, "grpc_health_check", service, "at most 127 bytes")?;
        Ok(Self::Grpc(service.into(), Arc::new(Once::new())))
    }

    pub(super) async fn passes(self, endpoint: Endpoint, is_http2: bool) -> bool {
        let transport = endpoint.transport();
        let mut suspect = Suspect(&endpoint, Some(transport.clone()));
        let result = self.ask(&endpoint, &transport, is_http2).await;
        suspect.1.take_if(|_| result.is_ok());
        result.unwrap_or_else(|error| {
            tracing::debug!(?endpoint, error = %format_args!("{error:#}"), "a health check got no response");
            false
        })
    }

    async fn ask(self, endpoint: &Endpoint, transport: &Transport, is_http2: bool) -> Result<bool, BoxError> {
        let version = if is_http2 { Version::HTTP_2 } else { Version::HTTP_11 };
        let request = match &self {
            Self::Http(uri) => Request::get(endpoint.uri(uri)).version(version).body(ReplayBody::default())?,
            Self::Grpc(service, _) => grpc_request(endpoint, service)?,
        };
        let response = transport.send(request).await?;
        endpoint.note_response();
        let (head, mut body) = response.into_parts();
        let mut start = Vec::new();
        // gRPC proposal A17: a server without the health service is healthy.
        let says_unimplemented =
            |fields: &HeaderMap| fields.get("grpc-status").is_some_and(|status| status == "12");
        let mut is_unimplemented = says_unimplemented(&head.headers);
        while let Some(frame) = poll_fn(|cx| Pin::new(&mut body).poll_frame(cx)).await.transpose()? {
            is_unimplemented |= frame.trailers_ref().is_some_and(says_unimplemented);
            start.extend(frame.into_data().unwrap_or_default().into_iter().take(7 - start.len()));
        }
        Ok(match self {
            Self::Http(_) => head.status.is_success(),
            Self::Grpc(_, warning) if is_unimplemented => {
                warning.call_once(|| {
                    tracing::error!(
                        ?endpoint,
                        "the server has no gRPC health service, so it counts as healthy"
                    )
                });
                true
            }
            // After five bytes of framing: field 1 is `SERVING`.
            Self::Grpc(..) => head.status.is_success() && start.get(5..) == Some(&[0x08, 1]),
        })
    }
}

/// `service` has at most 127 bytes.
fn grpc_request(endpoint: &Endpoint, service: &str) -> http::Result<Request<ReplayBody>> {
    // No compression, the message's length, and field 1 as a string.
    let prefix = [0, 0, 0, 0, service.len() as u8 + 2, 0x0a, service.len() as u8];
    let message = Bytes::from([&prefix, service.as_bytes()].concat());
    Request::post(endpoint.uri(&Uri::from_static("/grpc.health.v1.Health/Check")))
        .version(Version::HTTP_2)
        .header(CONTENT_TYPE, "application/grpc")
        .header(TE, "trailers")
        .body(message.into())
}

impl Drop for Suspect<'_> {
    fn drop(&mut self) {
        if let Some(transport) = &self.1 {
            self.0.reconnect(transport);
        }
    }
}
