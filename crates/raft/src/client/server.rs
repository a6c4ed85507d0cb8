//! Registers a node's service with its transport, and limits each client.

mod administration;
mod application;
mod backup;
mod caller;
mod calls;
mod handle;
mod readiness;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, Weak};

use quorate_core::{Checkable, NodeId};
use quorate_driver::drain::OpenCalls;
use quorate_driver::network::Network;
use quorate_transport::{Body, Incoming, Lane, Status, StatusCode, Transport};

use self::application::Application;
pub(super) use self::caller::Caller;
pub(super) use self::calls::Responder;
use self::calls::URGENT_BYTES_MAX;
use super::protocol::{CLIENT_PROTOCOL, Code, FEED_PROTOCOL, NO_SUCH_GROUP, REPLY_HEAD_BYTES, Request};
use super::{ServerConfig, Service};
use crate::node::{AnyNode, Node};
use crate::types::error::StartError;
use crate::types::state_machine::StateMachine;
use crate::types::wire::WireError;

/// Answers [clients](super::Client) on a node's transport until it is dropped. It keeps the node running.
///
/// The groups of one transport can each have a server.
#[must_use = "dropping the server ends the service"]
pub struct Server {
    shared: Arc<Shared>,
    group: u64,
    served: Arc<Served>,
    node: Arc<AnyNode>,
}

/// Tells the clients of a group that this transport does not serve what it serves instead. It is for
/// `quorate::Cluster`.
#[doc(hidden)]
pub struct ServiceNames(Arc<Shared>);

/// The registrations on one transport.
struct Shared {
    groups: Groups,
    names: Arc<Mutex<Names>>,
    networks: [Network; 2],
}

/// The refusal that a client of an unknown group gets.
struct Names {
    text: String,
    /// The groups that the node may still start.
    expected: BTreeSet<u64>,
}

impl Names {
    fn refusal(&self, group: u64, serves_any: bool) -> Status {
        let is_final = serves_any && !self.expected.contains(&group);
        let prefix = if is_final { NO_SUCH_GROUP } else { "" };
        Status::new(StatusCode::Unsupported, format!("{prefix}{}", self.text))
    }
}

type Groups = Arc<RwLock<BTreeMap<u64, Arc<Served>>>>;

struct Served {
    responder: Responder,
    config: ServerConfig,
    body_max: usize,
    loads: Mutex<BTreeMap<NodeId, Load>>,
    open_calls: OpenCalls,
}

#[derive(Clone, Copy, Default, PartialEq)]
struct Load {
    /// For each [`Class`].
    calls: [usize; 3],
    bytes: usize,
}

/// Each has its own limit, so that a client's other calls keep none of them out.
#[derive(Clone, Copy)]
enum Class {
    Ordinary,
    Urgent,
    Poll,
}

/// A transport takes one handler for each protocol, so its groups share one.
static REGISTERED: Mutex<Vec<Weak<Shared>>> = Mutex::new(Vec::new());

/// # Remote clients
impl<S: Service> Node<S> {
    /// Answers clients' commands, queries and subscriptions with the default settings. Call it on each
    /// member.
    ///
    /// # Errors
    ///
    /// As for [`Server::start`].
    pub fn serve(&self) -> Result<Server, StartError> {
        Server::start(self, ServerConfig::default())
    }
}

impl Server {
    /// Like [`Node::serve`], with other limits or with administration.
    ///
    /// # Errors
    ///
    /// [`StartError::Server`] for an invalid setting. [`StartError::Transport`] if the node has no running
    /// transport, or its group is already served.
    pub fn start<S: Service>(node: &Node<S>, config: ServerConfig) -> Result<Self, StartError> {
        let responder = Responder::new(&node.any, Some(Application::of::<S>()), config.admin);
        Self::register(&node.any, responder, config)
    }

    /// Allows administration and nothing else, for any state machine.
    ///
    /// # Errors
    ///
    /// As for [`start`](Self::start).
    pub fn admin_only<S: StateMachine>(node: &Node<S>) -> Result<Self, StartError> {
        Self::register(&node.any, Responder::new(&node.any, None, true), ServerConfig::default())
    }

    /// Sends further commands and queries of remote clients to the other members, and waits until the
    /// accepted ones are answered. Call it just before a planned stop, under a timeout. The server does not
    /// take such calls again.
    ///
    /// # Cancel safety
    ///
    /// The server keeps turning clients away.
    pub async fn drain(&self) {
        self.served.open_calls.drain().await;
    }

    fn register(node: &Arc<AnyNode>, responder: Responder, config: ServerConfig) -> Result<Self, StartError> {
        config.check().map_err(StartError::Server)?;
        let (transport, group) = node.endpoint().ok_or_else(|| {
            StartError::Transport("serving clients needs a node that runs on a `Transport`".to_owned())
        })?;
        let body_max = transport.body_max();
        let served = Arc::new(Served {
            responder,
            config,
            body_max,
            loads: Mutex::default(),
            open_calls: OpenCalls::default(),
        });
        let shared = Shared::of(transport)?;
        let mut groups = shared.groups.write().unwrap_or_else(PoisonError::into_inner);
        if groups.get(&group).is_some_and(|other| !other.responder.is_stopping()) {
            return Err(StartError::Transport(format!(
                "group {group} already has a server; drop that first"
            )));
        }
        let replaced = groups.insert(group, Arc::clone(&served));
        // The replaced server may hold the last handle of its node, so it is dropped outside the lock.
        drop(groups);
        drop(replaced);
        Ok(Self { shared, group, served, node: Arc::clone(node) })
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        let mut groups = self.shared.groups.write().unwrap_or_else(PoisonError::into_inner);
        groups.retain(|_, served| !Arc::ptr_eq(served, &self.served));
    }
}

impl fmt::Debug for Server {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Server").field("group", &self.group).finish_non_exhaustive()
    }
}

impl ServiceNames {
    /// Answers clients until it is dropped, even if the transport has no [`Server`].
    pub fn new(transport: Arc<dyn Transport>) -> Result<Self, StartError> {
        Shared::of(transport).map(Self)
    }

    /// Sets the clause that such a client's error has.
    pub fn set(&self, text: String) {
        self.0.names.lock().unwrap_or_else(PoisonError::into_inner).text = text;
    }

    /// Has the clients of these groups keep trying, because the node may still start them.
    pub fn expect(&self, groups: impl IntoIterator<Item = u64>) {
        self.0.names.lock().unwrap_or_else(PoisonError::into_inner).expected.extend(groups);
    }
}

impl fmt::Debug for ServiceNames {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ServiceNames").finish_non_exhaustive()
    }
}

impl Shared {
    fn of(transport: Arc<dyn Transport>) -> Result<Arc<Self>, StartError> {
        let mut registered = REGISTERED.lock().unwrap_or_else(PoisonError::into_inner);
        registered.retain(|shared| shared.strong_count() > 0);
        let is_ours = |shared: &Arc<Self>| {
            std::ptr::addr_eq(Arc::as_ptr(shared.networks[0].transport()), Arc::as_ptr(&transport))
        };
        if let Some(shared) = registered.iter().filter_map(Weak::upgrade).find(is_ours) {
            return Ok(shared);
        }
        let groups = Groups::default();
        let names = Names { text: "it serves other groups".to_owned(), expected: BTreeSet::new() };
        let names = Arc::new(Mutex::new(names));
        let serve = |protocol| {
            let names = Arc::clone(&names);
            let notified = Arc::clone(&groups);
            let called = Arc::clone(&groups);
            Network::serve_clients_without_tasks(
                Arc::clone(&transport),
                protocol,
                move |from, message| {
                    let (served, caller, request) = decode(&notified, from.node, message)?;
                    match served {
                        Some(served) if caller.access >= request.access() => served.responder.notify(request),
                        _ => {}
                    }
                    Ok::<_, String>(())
                },
                move |from, call| {
                    let bytes = call.body.len();
                    let lane = call.lane;
                    let group = call.channel;
                    let (served, caller, request) = decode(&called, from.node, call)?;
                    let served = served.ok_or_else(|| {
                        let serves_any = !called.read().unwrap_or_else(PoisonError::into_inner).is_empty();
                        names.lock().unwrap_or_else(PoisonError::into_inner).refusal(group, serves_any)
                    });
                    Ok::<_, String>(answer(served, caller, request, bytes, lane))
                },
            )
            .map_err(|error| StartError::Transport(error.to_string()))
        };
        let networks = [serve(CLIENT_PROTOCOL)?, serve(FEED_PROTOCOL)?];
        let shared = Arc::new(Self { groups, names, networks });
        registered.push(Arc::downgrade(&shared));
        Ok(shared)
    }
}

pub(super) fn local<S: Service>(node: &Node<S>) -> Arc<Responder> {
    Arc::new(Responder::new(&node.any, Some(Application::of::<S>()), true))
}

fn decode(
    groups: &Groups,
    node: NodeId,
    call: Incoming,
) -> Result<(Option<Arc<Served>>, Caller, Request), String> {
    let served = groups.read().unwrap_or_else(PoisonError::into_inner).get(&call.channel).cloned();
    let (request, expected) = Request::decode(call.body).map_err(|error| match error {
        WireError::Version(1) => "the client is too old; upgrade it to 0.1.5 or later".to_owned(),
        error => error.to_string(),
    })?;
    Ok((served, Caller { node, access: call.access, expected }, request))
}

async fn answer(
    served: Result<Arc<Served>, Status>,
    caller: Caller,
    mut request: Request,
    bytes: usize,
    lane: Lane,
) -> Result<Body, Status> {
    let served = served?;
    // The lane says whether a command is urgent.
    if let Request::Propose { is_urgent, .. } = &mut request {
        *is_urgent = lane == Lane::Control && bytes <= URGENT_BYTES_MAX;
    }
    let class = match request {
        Request::Poll { .. } => Class::Poll,
        Request::Propose { is_urgent: true, .. } => Class::Urgent,
        _ => Class::Ordinary,
    };
    let _admitted = served.admit(caller.node, class, bytes).map_err(|limit| {
        Status::new(StatusCode::Overloaded, format!("this client has reached the server's {limit}"))
    })?;
    // Polls and an operator's calls can last long, so a stop does not wait for them.
    let _open_call = match request {
        Request::Open | Request::Propose { .. } | Request::Query { .. } => match served.open_calls.admit() {
            Some(call) => Some(call),
            None => return Ok(served.responder.turn_away().encode()),
        },
        _ => None,
    };
    let oversized =
        if matches!(request, Request::Propose { .. }) { Code::ResponseLost } else { Code::TooLarge };
    let mut reply = served.responder.respond(caller, request).await;
    let len = reply.result.as_ref().map_or(0, |bytes| bytes.len());
    let max = served.body_max - REPLY_HEAD_BYTES;
    match &mut reply.result {
        Ok(_) if len > max => {
            reply.result =
                Err(oversized
                    .because(format!("the answer has {len} bytes, over the transport's limit of {max}")))
        }
        // Only a local client has no other node to turn to.
        Err(failure) if failure.code == Code::Closed => failure.code = Code::Elsewhere,
        _ => {}
    }
    Ok(reply.encode())
}

impl Served {
    /// Counts a call, or names the limit that it exceeds.
    fn admit(&self, client: NodeId, class: Class, bytes: usize) -> Result<Admitted<'_>, &'static str> {
        let (limit, name, bytes) = match class {
            Class::Ordinary => (self.config.calls_max, "calls_max", bytes),
            Class::Urgent => (self.config.calls_max, "calls_max", 0),
            Class::Poll => (self.config.subscriptions_max, "subscriptions_max", bytes),
        };
        let mut loads = self.loads();
        let used = loads.entry(client).or_default();
        let calls = &mut used.calls[class as usize];
        if *calls >= limit {
            return Err(name);
        }
        if *calls > 0 && bytes > 0 && used.bytes + bytes > self.config.bytes_max {
            return Err("bytes_max");
        }
        *calls += 1;
        used.bytes += bytes;
        Ok(Admitted { served: self, client, class, bytes })
    }

    fn loads(&self) -> MutexGuard<'_, BTreeMap<NodeId, Load>> {
        self.loads.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Admitted<'a> {
    served: &'a Served,
    client: NodeId,
    class: Class,
    bytes: usize,
}

impl Drop for Admitted<'_> {
    fn drop(&mut self) {
        let mut loads = self.served.loads();
        let Some(used) = loads.get_mut(&self.client) else { return };
        used.calls[self.class as usize] -= 1;
        used.bytes -= self.bytes;
        if *used == Load::default() {
            loads.remove(&self.client);
        }
    }
}
