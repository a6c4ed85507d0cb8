//! The client's state for one backend.

use std::collections::BTreeSet;
use std::error::Error;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use arc_swap::ArcSwap;
use http::uri::{Authority, PathAndQuery, Scheme};
use http::{Extensions, Uri};
use hyper_util::client::legacy::{self, connect::HttpInfo};
use quorate_resilience::http_middleware::internal::causes;
use tokio::time::Instant;

use super::ClientConfig;
use super::transport::{Connect, Transport};
use crate::balancer::lock;

/// A backend of a [`Client`](super::Client), with its connections.
#[derive(Clone)]
pub struct Endpoint(Arc<State>);

struct State {
    address: Authority,
    dialer: Arc<Dialer>,
    transport: ArcSwap<Transport>,
    /// The local ports of connections that have carried a response. hyper does not say whether a connection was reused.
    used_ports: Mutex<BTreeSet<u16>>,
    trouble: Mutex<Trouble>,
}

/// What has gone wrong since the backend's last good response.
#[derive(Default)]
struct Trouble {
    since: Option<Instant>,
    has_timed_out: bool,
    /// How long callers have waited and then given up, since the last response of any kind.
    abandoned: Duration,
}

/// How all backends are reached.
pub(super) struct Dialer {
    pub(super) connect: Connect,
    pub(super) config: ClientConfig,
    pub(super) scheme: Scheme,
    pub(super) name: Option<Authority>,
    /// The transport connects to the URI's host, so that must be the backend's address.
    pub(super) routes_by_uri: bool,
}

const USED_PORTS_MAX: usize = 1024;
/// Trouble that lasts this long is not a burst.
const PATIENCE: Duration = Duration::from_secs(1);

impl Endpoint {
    pub(super) fn new(address: Authority, dialer: Arc<Dialer>) -> Self {
        let transport = ArcSwap::from_pointee((dialer.connect)(&address, &dialer.config));
        let (used_ports, trouble) = Default::default();
        Self(Arc::new(State { address, dialer, transport, used_ports, trouble }))
    }

    /// Completes a request's URI for this backend.
    pub(super) fn uri(&self, uri: &Uri) -> Uri {
        let State { address, dialer, .. } = &*self.0;
        let mut parts = uri.clone().into_parts();
        let name = parts.authority.or_else(|| dialer.name.clone()).filter(|_| !dialer.routes_by_uri);
        parts.authority = Some(name.unwrap_or_else(|| address.clone()));
        parts.scheme.get_or_insert_with(|| dialer.scheme.clone());
        parts.path_and_query.get_or_insert(PathAndQuery::from_static("/"));
        Uri::from_parts(parts).expect("it has all three parts")
    }

    pub(super) fn transport(&self) -> Arc<Transport> {
        self.0.transport.load_full()
    }

    /// Replaces `suspect` and its idle connections, unless another request has done so. Requests in flight continue.
    pub(super) fn reconnect(&self, suspect: &Arc<Transport>) {
        let State { address, dialer, transport, .. } = &*self.0;
        if Arc::ptr_eq(&transport.load(), suspect) {
            transport.compare_and_swap(suspect, Arc::new((dialer.connect)(address, &dialer.config)));
        }
    }

    /// Notes the connection that carried a response.
    pub(super) fn note_connection(&self, response: &Extensions) {
        let Some(port) = local_port(response) else { return };
        let mut ports = lock(&self.0.used_ports);
        if ports.len() >= USED_PORTS_MAX && !ports.contains(&port) {
            ports.clear();
        }
        ports.insert(port);
    }

    /// Whether `error` ended a reused connection, which the server may have closed while it was idle.
    pub(super) fn is_stale(&self, error: &(dyn Error + 'static)) -> bool {
        let mut details = Extensions::new();
        if let Some(connection) =
            causes(error).find_map(|cause| cause.downcast_ref::<legacy::Error>()?.connect_info())
        {
            connection.get_extras(&mut details);
        }
        local_port(&details).is_some_and(|port| lock(&self.0.used_ports).remove(&port))
    }

    /// Whether the latest attempt failed.
    pub(super) fn has_just_failed(&self) -> bool {
        lock(&self.0.trouble).since.is_some()
    }

    /// Whether all attempts have failed for longer than a burst lasts.
    pub(super) fn keeps_failing(&self) -> bool {
        lock(&self.0.trouble).since.is_some_and(|since| since.elapsed() >= PATIENCE)
    }

    /// Whether the latest attempt timed out.
    pub(super) fn seems_frozen(&self) -> bool {
        lock(&self.0.trouble).has_timed_out
    }

    pub(super) fn note_success(&self) {
        *lock(&self.0.trouble) = Trouble::default();
    }

    pub(super) fn note_failure(&self, has_timed_out: bool) {
        let mut trouble = lock(&self.0.trouble);
        let since = Some(trouble.since.unwrap_or_else(Instant::now));
        *trouble = Trouble { since, has_timed_out, abandoned: Duration::ZERO };
    }

    /// Replaces a transport that only callers' own timeouts have tested. Its HTTP/2 connection may be dead.
    pub(super) fn note_abandoned(&self, transport: &Arc<Transport>, waited: Duration) {
        let mut trouble = lock(&self.0.trouble);
        trouble.abandoned += waited;
        if trouble.abandoned >= PATIENCE {
            trouble.abandoned = Duration::ZERO;
            drop(trouble);
            self.reconnect(transport);
        }
    }
}

fn local_port(extensions: &Extensions) -> Option<u16> {
    extensions.get::<HttpInfo>().map(|info| info.local_addr().port())
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Endpoint").field(&self.0.address).finish()
    }
}
