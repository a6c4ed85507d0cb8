use std::fmt;
use std::sync::{Arc, Weak};

use async_trait::async_trait;
use bytes::Bytes;
use quorate_core::NodeId;
use quorate_raft::client::Servers;
use quorate_transport::error::{AddressError, Reason, Refusal};
use quorate_transport::{CallError, Message, Transport};
use tokio::sync::watch;

use super::message::{Request, Response};
use super::server::Replica;
use super::{CALL_MAX, POLL_MAX, REGISTRY_PROTOCOL, Seed};
use crate::provider::{Lease, Provider, Publisher, Renewal};
use crate::{Error, wire};

/// The provider for the embedded registry. Its node need not be a Raft member. See the [example](super).
///
/// It stays with one server, and moves to the next when a call fails or takes more than a second. A renewal
/// waits at most a quarter of its TTL.
///
/// It stays with the registry that it first reaches, or one that is restored from that. It
/// [refuses any other](crate::manual::operations#which-registry-a-client-follows), even one with the same
/// cluster name and addresses.
///
/// Its watches and registrations [stop](crate::Handle::stopped) once a call finds that its transport has shut
/// down, or that its [local server](super::Server::client) has stopped.
pub struct Client {
    route: Route,
    /// The first error that no retry can fix.
    stopped: watch::Sender<Option<Error>>,
}

enum Route {
    Local(Weak<Replica>),
    Remote(Box<Servers>),
}

impl Client {
    /// Uses the servers behind these names or addresses, whatever their IDs. It resolves them again whenever
    /// a server fails, so it follows a registry whose servers are replaced. It connects on first use. An item
    /// may be a list, as for [`Seed::new`]. On a server's own transport, use
    /// [`Server::client`](super::Server::client).
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if there is no seed, or one that the transport cannot dial.
    pub fn from_seeds(
        transport: Arc<dyn Transport>,
        seeds: impl IntoIterator<Item = impl ToString>,
    ) -> Result<Self, Error> {
        let seeds =
            Vec::from_iter(seeds.into_iter().flat_map(|seed| Seed::new(seed.to_string(), 1).addresses));
        for seed in &seeds {
            transport.check_peer_address(seed).map_err(|error| undialable("seed", seed, &error))?;
        }
        if seeds.is_empty() {
            return Err(Error::invalid("seeds", "", "must name at least one seed"));
        }
        let servers = Servers::from_seed(transport, seeds.join(",")).map_err(Error::unavailable)?;
        Ok(Self::remote(servers))
    }

    /// Uses the servers with these IDs and addresses. The list need not be complete. If servers can be
    /// replaced, use [`from_seeds`](Self::from_seeds), which resolves their names again.
    ///
    /// # Errors
    ///
    /// [`Error::Invalid`] if the list is empty, has a bad address or names the transport's own node.
    /// On a server, use [`Server::client`](super::Server::client).
    pub fn new<N: Into<NodeId>, A: ToString>(
        transport: Arc<dyn Transport>,
        servers: impl IntoIterator<Item = (N, A)>,
    ) -> Result<Self, Error> {
        let local = transport.local().node;
        let mut ids = Vec::new();
        for (id, address) in servers {
            let id = id.into();
            let address = address.to_string();
            if id == local {
                let reason = "is this node's ID; give the client its own, or use `Server::client`";
                return Err(Error::invalid("server", &id.to_string(), reason));
            }
            match transport.set_peer_address(id, &address) {
                Ok(()) | Err(AddressError::Unsupported) => {}
                Err(error @ AddressError::Invalid { .. }) => {
                    return Err(undialable("address", &address, &error));
                }
                Err(error) => return Err(Error::unavailable(error)),
            }
            ids.push((id, address));
        }
        if ids.is_empty() {
            return Err(Error::invalid("servers", "", "must name at least one server"));
        }
        Servers::from_list(transport, ids).map(Self::remote).map_err(Error::unavailable)
    }

    /// Does not move to another registry, not even to its own servers after they have lost all their disks.
    /// This is the default.
    #[must_use]
    pub fn pinned(self) -> Self {
        self.follow_replacement(false)
    }

    /// Moves to another registry that has replaced this client's servers, as after the loss of all their
    /// disks. Another deployment with the same cluster name at the same addresses looks the same, so the
    /// client may then register with that deployment and list its instances.
    #[must_use]
    pub fn following_another_cluster(self) -> Self {
        self.follow_replacement(true)
    }

    fn follow_replacement(self, follows: bool) -> Self {
        if let Route::Remote(servers) = &self.route {
            servers.follow_replacement(follows);
        }
        self
    }

    fn remote(servers: Servers) -> Self {
        Self::with(Route::Remote(servers.into()))
    }

    pub(super) fn local(replica: Weak<Replica>) -> Self {
        Self::with(Route::Local(replica))
    }

    fn with(route: Route) -> Self {
        Self { route, stopped: watch::Sender::new(None) }
    }

    async fn request(&self, request: Request) -> Result<Response, Error> {
        let response = match &self.route {
            Route::Local(replica) => Replica::handle(replica, request).await,
            Route::Remote(servers) => match servers.current().await {
                Ok(server) => {
                    call(server.node(), &request, |to, message| servers.call_pinned(to, message, false))
                        .await
                        .inspect_err(|_| servers.failed(server))
                }
                Err(error) => {
                    Err(servers.refusal().map_or_else(|| Error::unavailable(error), Error::Refused))
                }
            },
        };
        match response.inspect_err(|error| self.note_failure(error))? {
            Response::Refused(reason) => Err(Error::Refused(reason)),
            response => Ok(response),
        }
    }

    fn note_failure(&self, error: &Error) {
        let is_permanent = match (&self.route, error) {
            (Route::Local(replica), _) => replica.upgrade().is_none_or(|replica| replica.is_stopped()),
            (Route::Remote(_), Error::Unavailable(cause)) => {
                matches!(cause.downcast_ref(), Some(AddressError::Closed))
                    || call_error(error) == Some(&CallError::NotSent(Reason::Closed))
            }
            _ => false,
        };
        if is_permanent {
            self.stopped.send_if_modified(|first| first.is_none() && first.replace(error.clone()).is_none());
        }
    }
}

#[async_trait]
impl Provider for Client {
    async fn follow(&self, service: &str, publisher: &Publisher) -> Result<(), Error> {
        let mut known = 0;
        loop {
            match self.request(Request::List { service: service.to_owned(), known }).await? {
                Response::Listed { digest, instances } => {
                    known = digest;
                    publisher.publish(instances);
                }
                Response::Done => {}
                other => return Err(unexpected(&other)),
            }
        }
    }

    async fn put(&self, lease: &Lease) -> Result<(), Error> {
        self.request(Request::Put(lease.clone())).await.map(drop)
    }

    async fn renew(&self, lease: &Lease) -> Result<Renewal, Error> {
        match self.request(Request::Renew(lease.clone())).await? {
            Response::Renewed(renewal) => Ok(renewal),
            other => Err(unexpected(&other)),
        }
    }

    async fn revoke(&self, lease: &Lease) -> Result<(), Error> {
        self.request(Request::Revoke(lease.clone())).await.map(drop)
    }

    async fn source_stopped(&self) -> Error {
        let error =
            self.stopped.subscribe().wait_for(Option::is_some).await.ok().and_then(|error| error.clone());
        error.expect("the client holds the sender")
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Client").finish_non_exhaustive()
    }
}

pub(super) async fn call<F: Future<Output = Result<Bytes, CallError>>>(
    to: NodeId,
    request: &Request,
    send: impl FnOnce(NodeId, Message) -> F,
) -> Result<Response, Error> {
    let within = match request {
        Request::List { known: 1.., .. } => POLL_MAX + CALL_MAX,
        // A silent server must leave time to renew at another.
        Request::Renew(lease) => CALL_MAX.min(lease.ttl / 4),
        _ => CALL_MAX,
    };
    let message = Message::new(REGISTRY_PROTOCOL, wire::encode(request)).within(within);
    let response = send(to, message).await;
    wire::decode(&response.map_err(|cause| Error::unavailable(Unanswered { to, cause }))?)
        .map_err(Error::unavailable)
}

#[derive(Debug, thiserror::Error)]
#[error(
    "no answer from registry server {to} ({cause}); if it is running, check both node IDs and the cluster ID, and see \
     the transport's log"
)]
struct Unanswered {
    to: NodeId,
    cause: CallError,
}

fn undialable(field: &'static str, address: &str, error: &AddressError) -> Error {
    let reason = match error {
        AddressError::Invalid { cause, .. } if cause.downcast_ref() == Some(&Refusal::NotLoopback) => {
            "is not a loopback address; connect with TLS, or choose `allow_insecure_plaintext` if you trust each \
             host on the network"
        }
        _ => "the transport cannot dial this form",
    };
    Error::invalid(field, address, reason)
}

fn call_error(error: &Error) -> Option<&CallError> {
    let Error::Unavailable(cause) = error else { return None };
    cause.downcast_ref().map(|Unanswered { cause, .. }| cause)
}

fn unexpected(response: &Response) -> Error {
    Error::unavailable(format!("unexpected response from the registry: {response:?}"))
}
