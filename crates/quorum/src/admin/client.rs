//! The operator's side of the calls.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use quorate_core::{NodeId, Outcome};
use quorate_transport::error::AddressError;
use quorate_transport::{Message, ProtocolId, Transport};
use tokio::time::{Instant, sleep, timeout_at};

use super::wire::{Call, Failure, Report, Request, Response};
use super::{ADMIN_PROTOCOL, AdminError, ClusterStatus, NodeStatus, Role};
use crate::types::config::Seed;
use crate::types::procedure::{Completed, MemberChange};
use crate::types::view::{Member, View};

/// Administers a store whose nodes run a [`Server`](super::Server). The [module's page](super) has an
/// example.
///
/// Each call looks for a member behind the seed, and sends its requests through that node.
#[derive(Clone)]
pub struct Admin {
    transport: Arc<dyn Transport>,
    seed: Vec<String>,
    protocol: ProtocolId,
    timeout: Duration,
}

/// The node through which one call reaches the store.
pub(super) struct Contact<'a> {
    admin: &'a Admin,
    pub(super) node: NodeId,
    pub(super) report: Report,
}

/// Why one address of the seed gave no contact.
struct Miss {
    reason: String,
    /// Whether another attempt would end the same way.
    is_final: bool,
}

impl Admin {
    /// Uses a name that resolves to the nodes, or addresses separated by commas. It connects on first use.
    pub fn new(transport: Arc<dyn Transport>, seed: impl AsRef<str>) -> Self {
        Self { transport, seed: Seed::new(seed, 1).addresses, protocol: ADMIN_PROTOCOL, timeout: TIMEOUT }
    }

    /// Sets how long a call looks for a node. Default: 10 s; at most a day. It does not limit the work
    /// itself.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout: timeout.min(TIMEOUT_MAX), ..self }
    }

    /// Sets the protocol ID, for servers that were started
    /// [with another](super::Server::start_with_protocol).
    #[must_use]
    pub fn with_protocol(self, protocol: ProtocolId) -> Self {
        Self { protocol, ..self }
    }

    /// Asks each node of the view about itself. It needs no quorum, and a silent node delays it by about 2 s.
    ///
    /// # Errors
    ///
    /// [`AdminError::Unreachable`] if no node answers.
    pub async fn status(&self) -> Result<ClusterStatus, AdminError> {
        Ok(self.contact().await?.status().await)
    }

    /// Runs [`Store::change_members`](crate::Store::change_members) on a member, with the same guarantees and
    /// cancel safety.
    ///
    /// # Errors
    ///
    /// [`AdminError::Unreachable`], or [`AdminError::Failed`] with the procedure's error.
    #[doc(alias = "remove_node")]
    pub async fn change_members(&self, change: MemberChange) -> Result<Completed, AdminError> {
        self.run(Request::Change(change)).await
    }

    /// Runs [`Store::repair`](crate::Store::repair) on a member, with the same guarantees and cancel safety.
    ///
    /// # Errors
    ///
    /// As for [`change_members`](Self::change_members).
    pub async fn repair(&self) -> Result<Completed, AdminError> {
        self.run(Request::Repair).await
    }

    /// For `quorate-admin` only: the store's part of `Cluster::raise_replicas`.
    #[doc(hidden)]
    pub async fn raise_replicas(&self) -> Result<Completed, AdminError> {
        let contact = self.contact().await?;
        super::replicas::require_settings(contact.node, contact.report.replicas)?;
        self.run_on(contact.node, Request::RaiseReplicas).await
    }

    async fn run(&self, request: Request) -> Result<Completed, AdminError> {
        self.run_on(self.contact().await?.node, request).await
    }

    async fn run_on(&self, node: NodeId, request: Request) -> Result<Completed, AdminError> {
        // A procedure ends by itself after a minute without progress.
        match self.call(node, Call { target: node, request }, None).await? {
            Response::Completed(completed) => Ok(completed),
            _ => Err(unexpected().into()),
        }
    }

    /// Looks for a node until the timeout.
    pub(super) async fn contact(&self) -> Result<Contact<'_>, AdminError> {
        let deadline = Instant::now() + self.timeout;
        let mut misses = BTreeMap::new();
        loop {
            if let Some(contact) = self.search(deadline, &mut misses).await {
                return Ok(contact);
            }
            if misses.values().all(|miss| miss.is_final) || Instant::now() + SEARCH_PAUSE >= deadline {
                let reasons = misses.iter().map(|(address, miss)| format!("{address}: {}", miss.reason));
                let reasons = Vec::from_iter(reasons).join("; ");
                return Err(AdminError::Unreachable(if reasons.is_empty() {
                    NO_SEED.to_owned()
                } else {
                    reasons
                }));
            }
            sleep(SEARCH_PAUSE).await;
        }
    }

    /// Asks all addresses at once, and returns the first healthy node. Any other node is better than none.
    async fn search(&self, deadline: Instant, misses: &mut BTreeMap<String, Miss>) -> Option<Contact<'_>> {
        let resolve = |name| bounded(deadline, async move { Ok(self.transport.resolve_seed(name).await?) });
        let resolved = join_all(self.seed.iter().map(|name| resolve(name.as_str()))).await;
        let mut attempts = FuturesUnordered::new();
        for (name, addresses) in self.seed.iter().zip(resolved) {
            match addresses {
                Ok(addresses) => attempts.extend(addresses.into_iter().map(|address| async move {
                    let result = bounded(deadline, self.meet(&address)).await;
                    (address, result)
                })),
                Err(miss) => {
                    misses.insert(name.clone(), miss);
                }
            }
        }
        let mut best: Option<Contact<'_>> = None;
        while let Some((address, result)) = attempts.next().await {
            match result {
                Ok(contact) if contact.report.problem.is_none() => return Some(contact),
                Ok(contact) => {
                    if best.as_ref().is_none_or(|best| best.report.view.epoch < contact.report.view.epoch) {
                        best = Some(contact);
                    }
                }
                Err(miss) => {
                    misses.insert(address, miss);
                }
            }
        }
        best
    }

    async fn meet(&self, address: &str) -> Result<Contact<'_>, Miss> {
        let node = self.transport.dial(address).await?;
        match self.report(node, node).await {
            Ok(report) => Ok(Contact { admin: self, node, report }),
            // The node may be starting.
            Err(failure) => Err(Miss { reason: failure.reason, is_final: false }),
        }
    }

    async fn report(&self, contact: NodeId, target: NodeId) -> Result<Report, Failure> {
        match self.call(contact, Call { target, request: Request::Report }, Some(REPORT_WAIT)).await? {
            Response::Report(report) => Ok(report),
            _ => Err(unexpected()),
        }
    }

    async fn call(&self, contact: NodeId, call: Call, within: Option<Duration>) -> Result<Response, Failure> {
        let mut message = Message::new(self.protocol, call.encode()).on_lane(call.request.lane());
        message.deadline = within;
        match Response::decode(self.transport.call(contact, message).await?) {
            Ok(Response::Failed(failure)) => Err(failure),
            Ok(response) => Ok(response),
            Err(_) => Err(unexpected()),
        }
    }
}

impl fmt::Debug for Admin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Admin").field("seed", &self.seed).finish_non_exhaustive()
    }
}

impl Contact<'_> {
    /// Fetches one part of a backup.
    pub(super) async fn backup_part(
        &self,
        target: NodeId,
        request: Request,
    ) -> Result<bytes::Bytes, Failure> {
        let call = Call { target, request };
        match self.admin.call(self.node, call, Some(PART_WAIT)).await? {
            Response::BackupPart(bytes) => Ok(bytes),
            _ => Err(unexpected()),
        }
    }

    pub(super) async fn status(&self) -> ClusterStatus {
        let mut reports = BTreeMap::new();
        self.ask(&self.report.view, &mut reports).await;
        // The contact may have missed a change.
        let views = reports.values().flatten().map(|report| &report.view);
        let view = views.max_by_key(|view| view.epoch).unwrap_or(&self.report.view).clone();
        self.ask(&view, &mut reports).await;

        let members = view.nodes().into_iter().filter_map(|node| view.member(node));
        let nodes = members.map(|member| node_status(*member, &view, &reports)).collect();
        ClusterStatus { view, contact: self.node, nodes }
    }

    /// Adds the reports of the view's nodes that have not been asked yet.
    async fn ask(&self, view: &View, reports: &mut BTreeMap<NodeId, Result<Report, Failure>>) {
        let unasked = Vec::from_iter(view.nodes().into_iter().filter(|node| !reports.contains_key(node)));
        let answers = join_all(unasked.iter().map(|node| self.admin.report(self.node, *node))).await;
        reports.extend(unasked.into_iter().zip(answers));
    }
}

impl From<AddressError> for Miss {
    fn from(error: AddressError) -> Self {
        Self { reason: error.to_string(), is_final: !matches!(error, AddressError::Unreachable { .. }) }
    }
}

async fn bounded<T>(deadline: Instant, work: impl Future<Output = Result<T, Miss>>) -> Result<T, Miss> {
    let silent = || Miss { reason: "no answer within the timeout".to_owned(), is_final: false };
    timeout_at(deadline, work).await.unwrap_or_else(|_| Err(silent()))
}

fn node_status(
    member: Member,
    view: &View,
    reports: &BTreeMap<NodeId, Result<Report, Failure>>,
) -> NodeStatus {
    let node = member.node;
    let role = match &view.next {
        Some(_) if !view.is_member(node) => Role::Joining,
        Some(next) if next.iter().all(|other| other.node != node) => Role::Leaving,
        _ => Role::Member,
    };
    let own = reports.get(&node).expect("each node of the view was asked");
    let mut sources = own.iter().chain(reports.values().flatten());
    let address = sources.find_map(|report| report.addresses.get(&node)).cloned();
    let problem = match own {
        Ok(report) => report.problem.clone(),
        Err(failure) => Some(format!("no answer: {}", failure.reason)),
    };
    let details = own.as_ref().ok().map(|report| report.details.clone());
    NodeStatus { member, role, address, problem, details }
}

fn unexpected() -> Failure {
    let reason =
        "outcome unknown: the node's response cannot be read; use the same release as the nodes".to_owned();
    Failure { reason, outcome: Outcome::Unknown }
}

const NO_SEED: &str = "the seed has no address";
const TIMEOUT: Duration = Duration::from_secs(10);
const TIMEOUT_MAX: Duration = Duration::from_secs(24 * 3600);
const SEARCH_PAUSE: Duration = Duration::from_millis(250);
const REPORT_WAIT: Duration = Duration::from_secs(3);
const PART_WAIT: Duration = Duration::from_secs(30);
