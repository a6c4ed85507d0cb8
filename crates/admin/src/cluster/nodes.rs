//! Finds the nodes behind the seed, and makes the calls that concern a whole node.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use quorate_operator::protocol::{self, Description, Request, ServiceDescription, StopVerdict};
use quorate_raft::client::ClientError;
use quorate_raft::handle::UnsafeToStop;
use quorate_raft::{NodeId, Seed};
use quorate_transport::error::{AddressError, Refusal};
use quorate_transport::{CallError, Message, StatusCode, Transport};
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, timeout_at};

use crate::connect::Connection;
use crate::kind::Kind;
use crate::progress::with_progress;

/// The nodes of a `Cluster` that have answered, in the order of their IDs.
pub(super) struct Nodes<'a> {
    pub(super) connection: &'a Connection,
    pub(super) answering: Vec<Node>,
    /// The servers that have answered, but do not know the protocol.
    pub(super) other_servers: Vec<NodeId>,
}

pub(super) struct Node {
    pub(super) id: NodeId,
    pub(super) address: String,
    pub(super) services: Vec<ServiceDescription>,
    pub(super) failing_checks: Vec<String>,
}

/// A service that at least one node runs, or has the data of.
pub(super) struct Service {
    pub(super) name: String,
    pub(super) kind: Kind,
    pub(super) kind_name: String,
    /// False if each node that runs it is adding or removing it.
    pub(super) is_required: bool,
}

enum Answer {
    Node(Node),
    OtherServer(NodeId),
}

/// Why an address has given no answer.
struct Miss {
    reason: String,
    /// Whether it has refused this program's credential or cluster name, which no retry changes.
    is_refusal: bool,
}

impl Miss {
    fn passing(reason: impl Into<String>) -> Self {
        Self { reason: reason.into(), is_refusal: false }
    }
}

impl From<AddressError> for Miss {
    fn from(error: AddressError) -> Self {
        use Refusal::{NotQuorate, Untrusted, WrongCluster};
        let is_refusal = matches!(
            error,
            AddressError::Refused { refusal: NotQuorate | Untrusted(_) | WrongCluster { .. }, .. }
                | AddressError::Invalid { .. }
        );
        Self { reason: error.to_string(), is_refusal }
    }
}

impl<'a> Nodes<'a> {
    /// Asks the seed's addresses until one answers, for at most `limit`. It gives up at once if most of them
    /// refuse this program.
    pub(super) async fn find(connection: &'a Connection, limit: Duration) -> Result<Self, ClientError> {
        with_progress(Self::find_quietly(connection, limit), async || "looking for a server".to_owned()).await
    }

    pub(super) async fn find_quietly(
        connection: &'a Connection,
        limit: Duration,
    ) -> Result<Self, ClientError> {
        let deadline = deadline_after(limit);
        let mut misses = BTreeMap::new();
        loop {
            let nodes = Self::ask_all(connection, deadline, &mut misses).await;
            if nodes.is_cluster() || !nodes.other_servers.is_empty() {
                return Ok(nodes);
            }
            let reasons = misses.iter().map(|(address, miss)| format!("{address}: {}", miss.reason));
            let reasons = Vec::from_iter(reasons).join("; ");
            if is_refused(&misses) {
                return Err(ClientError::Refused(reasons));
            }
            if Instant::now() + SEARCH_PAUSE >= deadline {
                return Err(ClientError::Unavailable(reasons));
            }
            sleep(SEARCH_PAUSE).await;
        }
    }

    /// Asks all addresses at once. `misses` keeps the latest reason of each that does not answer.
    async fn ask_all(
        connection: &'a Connection,
        mut deadline: Instant,
        misses: &mut BTreeMap<String, Miss>,
    ) -> Self {
        let mut attempts = FuturesUnordered::new();
        for address in resolve(connection, deadline, misses).await {
            misses.entry(address.clone()).or_insert_with(|| Miss::passing(SILENT));
            attempts.push(async move { (ask(connection, &address).await, address) });
        }
        let mut nodes = Self { connection, answering: Vec::new(), other_servers: Vec::new() };
        while let Ok(Some((answer, address))) = timeout_at(deadline, attempts.next()).await {
            match answer {
                Ok(Answer::Node(node)) => nodes.answering.push(node),
                Ok(Answer::OtherServer(id)) => nodes.other_servers.push(id),
                Err(miss) => {
                    misses.insert(address, miss);
                    if !is_refused(misses) {
                        continue;
                    }
                }
            }
            // A host that is down must not delay each command by the whole timeout.
            deadline = deadline.min(Instant::now() + STRAGGLER_WAIT);
        }
        nodes.answering.sort_by_key(|node| node.id);
        nodes.answering.dedup_by_key(|node| node.id);
        nodes
    }

    pub(super) fn is_cluster(&self) -> bool {
        !self.answering.is_empty()
    }

    pub(super) fn has(&self, node: NodeId) -> bool {
        self.other_servers.contains(&node) || self.answering.iter().any(|other| other.id == node)
    }

    /// The services of all nodes, by name. A new node that is starting has only some of them.
    pub(super) fn services(&self) -> Vec<Service> {
        let mut services = BTreeMap::new();
        for described in self.answering.iter().flat_map(|node| &node.services) {
            let service = services.entry(&described.name).or_insert_with(|| Service {
                name: described.name.clone(),
                kind: Kind::named(&described.kind),
                kind_name: described.kind.clone(),
                is_required: false,
            });
            service.is_required |= described.is_required;
        }
        services.into_values().collect()
    }

    /// The node for the attempt with this number. The healthy nodes that have all services take turns, or
    /// else all nodes.
    pub(super) fn contact(&self, attempt: usize) -> NodeId {
        let mut candidates = Vec::from_iter(self.answering.iter());
        candidates.retain(|node| node.problems().count() == 0 && self.lacked_by(node.id).is_none());
        if candidates.is_empty() {
            candidates.extend(&self.answering);
        }
        assert!(!candidates.is_empty(), "only a `Cluster` is called");
        candidates[attempt % candidates.len()].id
    }

    /// A required service that this answering node does not have.
    pub(super) fn lacked_by(&self, node: NodeId) -> Option<String> {
        let node = self.answering.iter().find(|other| other.id == node)?;
        let is_lacked = |service: &Service| node.services.iter().all(|own| own.name != service.name);
        let mut services = self.services().into_iter();
        services.find(|service| service.is_required && is_lacked(service)).map(|service| service.name)
    }

    /// A node's stop check, for one service or for all. The seed need not list the node.
    pub(super) async fn reserve_stop(
        &self,
        node: NodeId,
        service: Option<&str>,
        time: Duration,
    ) -> Result<(), ClientError> {
        let request = Request::ReserveStop {
            node: node.get(),
            millis: time.as_millis().try_into().unwrap_or(u64::MAX),
            service: service.map(str::to_owned),
        };
        let contact = if self.has(node) { node } else { self.contact(0) };
        match call(self.connection, contact, &request, self.connection.timeout).await {
            Ok(StopVerdict { refusal: None }) => Ok(()),
            Ok(StopVerdict { refusal: Some(reason) }) => {
                Err(ClientError::UnsafeToStop(UnsafeToStop::new(reason)))
            }
            Err(error) => Err(explain(error, node)),
        }
    }
}

impl Node {
    /// The services that do not serve on the node, each with its reason.
    pub(super) fn problems(&self) -> impl Iterator<Item = (&str, &str)> {
        let required = self.services.iter().filter(|service| service.is_required);
        required.filter_map(|service| Some((service.name.as_str(), service.problem.as_deref()?)))
    }
}

pub(super) async fn call<T: DeserializeOwned>(
    connection: &Connection,
    node: NodeId,
    request: &Request,
    limit: Duration,
) -> Result<T, CallError> {
    let body = protocol::encode(request).map_err(CallError::Remote)?;
    let message = Message::new(protocol::PROTOCOL, body).within(limit.min(WAIT_MAX));
    protocol::decode(&connection.transport.call(node, message).await?).map_err(CallError::Remote)
}

/// Tells a refusal from a failure that may pass. `node` is the one that had to answer.
pub(super) fn explain(error: CallError, node: NodeId) -> ClientError {
    match error {
        CallError::Remote(status) if status.code() == StatusCode::Unsupported => {
            ClientError::Refused(format!("node {node} is {NO_CLUSTER}"))
        }
        CallError::Remote(status) if status.code() == StatusCode::Rejected => {
            ClientError::Refused(status.text().to_owned())
        }
        CallError::Remote(status) => ClientError::Unavailable(status.text().to_owned()),
        error => ClientError::Unavailable(format!("node {node}: {error}")),
    }
}

pub(super) fn deadline_after(wait: Duration) -> Instant {
    Instant::now() + wait.min(WAIT_MAX)
}

async fn resolve(
    connection: &Connection,
    deadline: Instant,
    misses: &mut BTreeMap<String, Miss>,
) -> BTreeSet<String> {
    let names = Seed::new(&connection.seed, 1).addresses;
    let lookups = names.iter().map(|name| timeout_at(deadline, connection.transport.resolve_seed(name)));
    let mut addresses = BTreeSet::new();
    for (name, resolved) in names.iter().zip(join_all(lookups).await) {
        match resolved {
            Ok(Ok(resolved)) => addresses.extend(resolved),
            Ok(Err(error)) => drop(misses.insert(name.clone(), Miss::passing(error.to_string()))),
            Err(_) => drop(misses.insert(name.clone(), Miss::passing(SILENT))),
        }
    }
    addresses
}

/// A few refusals may come from addresses that another deployment has taken over during an outage.
fn is_refused(misses: &BTreeMap<String, Miss>) -> bool {
    2 * misses.values().filter(|miss| miss.is_refusal).count() > misses.len()
}

async fn ask(connection: &Connection, address: &str) -> Result<Answer, Miss> {
    let id = connection.transport.dial(address).await?;
    match call::<Description>(connection, id, &Request::Describe, connection.timeout).await {
        Ok(Description { services, .. }) if services.is_empty() => {
            Err(Miss::passing("it has started no service"))
        }
        Ok(Description { services, failing_checks }) => {
            Ok(Answer::Node(Node { id, address: address.to_owned(), services, failing_checks }))
        }
        Err(CallError::Remote(status)) if status.code() == StatusCode::Unsupported => {
            Ok(Answer::OtherServer(id))
        }
        Err(error) => Err(Miss::passing(error.to_string())),
    }
}

pub(super) const NO_CLUSTER: &str =
    "no `Cluster`; if it is one of a release before 0.1.5, upgrade it to 0.1.5 first";
const SILENT: &str = "no answer within the timeout";
const SEARCH_PAUSE: Duration = Duration::from_millis(200);
/// How long the other addresses may take after the first answer.
const STRAGGLER_WAIT: Duration = Duration::from_secs(1);
/// It keeps a huge argument from overflowing a deadline.
const WAIT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
