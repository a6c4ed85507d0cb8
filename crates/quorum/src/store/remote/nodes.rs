//! Finds the nodes of a store, and chooses one for each call.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_core::NodeId;
use quorate_transport::error::{AddressError, Refusal};
use quorate_transport::{CallError, Message, ProtocolId, StatusCode, Transport};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout, timeout_at};

use super::ClientError;
use super::protocol::{Request, Response};

pub(super) struct Nodes {
    pub(super) transport: Arc<dyn Transport>,
    pub(super) protocol: ProtocolId,
    pub(super) seeds: Vec<String>,
    state: Mutex<State>,
    probe_ended: Notify,
}

#[derive(Default)]
struct State {
    known: BTreeMap<NodeId, Node>,
    /// The members' addresses, from the latest answer of a healthy node, or else from the first answer.
    addresses: BTreeMap<NodeId, String>,
    probing: BTreeSet<Target>,
    searched: Option<Instant>,
    /// Why a probe of the latest search has failed. A failure that may pass takes precedence.
    failure: Option<Failure>,
    /// The number of nodes that were chosen.
    choices: u64,
}

#[derive(Default)]
struct Node {
    /// When it last answered a probe; `None` if it has failed since.
    answered: Option<Instant>,
    is_healthy: bool,
    in_flight: usize,
    /// The number of the last choice that fell on it.
    chosen: u64,
}

/// What a probe starts from. A seed resolves to addresses, and an address is dialed to find its node.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Target {
    Seed(String),
    Address(String),
    Node(NodeId),
}

/// Why a probe has failed.
struct Failure {
    reason: String,
    /// Whether another probe would fail in the same way, as after a wrong secret.
    is_final: bool,
}

/// Counts a call as in flight until it is dropped.
pub(super) struct Chosen<'a> {
    nodes: &'a Nodes,
    pub(super) node: NodeId,
    /// Whether another node could take the call.
    pub(super) has_alternative: bool,
}

impl Nodes {
    pub(super) fn new(transport: Arc<dyn Transport>, protocol: ProtocolId, seeds: Vec<String>) -> Self {
        Self { transport, protocol, seeds, state: Mutex::default(), probe_ended: Notify::new() }
    }

    /// Waits for a node that answers, and briefly for a healthy one. Returns `None` if all nodes that answer
    /// are among those that have `declined` the call.
    pub(super) async fn choose(
        self: &Arc<Self>,
        declined: &[NodeId],
        deadline: Instant,
    ) -> Result<Option<Chosen<'_>>, ClientError> {
        // The start of the search whose probes are worth waiting for. Later searches must not prolong the
        // wait.
        let mut awaited_search = None;
        loop {
            let probe_ended = self.probe_ended.notified();
            let now = Instant::now();
            let mut wake_at = deadline.min(now + SEARCH_INTERVAL);
            {
                let mut state = self.lock();
                let has_usable = state.known.values().any(|node| node.is_usable(now));
                let interval = if has_usable { PROBE_INTERVAL } else { SEARCH_INTERVAL };
                if state.searched.is_none_or(|searched| now >= searched + interval) {
                    self.search(&mut state, now);
                }
                if has_usable {
                    let searched = *awaited_search.get_or_insert(state.searched.unwrap_or(now));
                    // The call keeps at least half of its time.
                    let patience = state.patience(declined, now).min(deadline.duration_since(searched) / 2);
                    if now >= searched + patience {
                        return Ok(self.least_busy(&mut state, declined, now));
                    }
                    wake_at = wake_at.min(searched + patience);
                } else if state.has_failed_finally() || now >= deadline {
                    let reason = state.failure.as_ref().map_or("none has answered in time", |it| &it.reason);
                    return Err(ClientError::Unreachable { reason: reason.to_owned() });
                }
            }
            let _ = timeout_at(wake_at, probe_ended).await;
        }
    }

    /// Avoids a node until it answers a probe.
    pub(super) fn failed(&self, node: NodeId) {
        if let Some(node) = self.lock().known.get_mut(&node) {
            node.answered = None;
        }
    }

    fn least_busy(&self, state: &mut State, declined: &[NodeId], now: Instant) -> Option<Chosen<'_>> {
        let is_candidate = |id: &NodeId, node: &Node| node.is_usable(now) && !declined.contains(id);
        let has_alternative = state.known.iter().filter(|(id, node)| is_candidate(id, node)).count() > 1;
        let candidates = state.known.iter_mut().filter(|(id, node)| is_candidate(id, node));
        let (id, node) =
            candidates.min_by_key(|(_, node)| (!node.is_healthy, node.in_flight, node.chosen))?;
        state.choices += 1;
        node.chosen = state.choices;
        node.in_flight += 1;
        Some(Chosen { nodes: self, node: *id, has_alternative })
    }

    /// Probes the known nodes. If one is missing, it may have a new address, so the seeds are resolved too.
    fn search(self: &Arc<Self>, state: &mut State, now: Instant) {
        state.searched = Some(now);
        if let Some(failure) = &mut state.failure {
            // Marking the last search's failure as final lets any failure of this search replace it.
            failure.is_final = true;
        }
        let State { known, addresses, .. } = &mut *state;
        known.retain(|id, node| node.answered.is_some() || node.in_flight > 0 || addresses.contains_key(id));
        let mut targets: Vec<Target> = state.known.keys().map(|node| Target::Node(*node)).collect();
        let missing = state.missing_members();
        let has_healthy = state.known.values().any(|node| node.answered.is_some() && node.is_healthy);
        if !has_healthy || !missing.is_empty() {
            targets.extend(self.seeds.iter().cloned().map(Target::Seed));
        }
        for target in targets.into_iter().chain(missing) {
            self.start_probe(state, target);
        }
    }

    /// Each target has at most one probe, which ends in bounded time.
    fn start_probe(self: &Arc<Self>, state: &mut State, target: Target) {
        if !state.probing.insert(target.clone()) {
            return;
        }
        let nodes = Arc::clone(self);
        tokio::spawn(async move {
            let timed_out =
                |_| Err(Failure { reason: "a node did not answer in time".into(), is_final: false });
            let result = timeout(PROBE_TIMEOUT, nodes.probe(&target)).await.unwrap_or_else(timed_out);
            let mut state = nodes.lock();
            state.probing.remove(&target);
            match result {
                Ok(found) => {
                    for target in found {
                        nodes.start_probe(&mut state, target);
                    }
                }
                Err(failure) => state.probe_failed(&target, failure),
            }
            nodes.probe_ended.notify_waiters();
        });
    }

    /// Returns the targets that the probe has found.
    async fn probe(&self, target: &Target) -> Result<Vec<Target>, Failure> {
        let node = match target {
            Target::Seed(seed) => {
                let addresses = self.transport.resolve_seed(seed).await?;
                if addresses.is_empty() {
                    return Err(Failure {
                        reason: format!("the seed {seed:?} has no address"),
                        is_final: false,
                    });
                }
                return Ok(addresses.into_iter().map(Target::Address).collect());
            }
            Target::Address(address) => self.transport.dial(address).await?,
            Target::Node(node) => *node,
        };
        let message = Message::new(self.protocol, Request::Members.encode()).within(PROBE_TIMEOUT);
        let failed = |reason: String| Failure { reason: format!("node {node}: {reason}"), is_final: false };
        let response = self.transport.call(node, message).await.map_err(|error| match error {
            CallError::Remote(status) if status.code() == StatusCode::Unsupported => failed(NO_STORE.into()),
            error => failed(error.to_string()),
        })?;
        let Ok(Response::Members { is_healthy, addresses }) = Response::decode(response) else {
            return Err(failed("its store has stopped, or its answer cannot be decoded".into()));
        };
        let mut state = self.lock();
        let entry = state.known.entry(node).or_default();
        entry.answered = Some(Instant::now());
        entry.is_healthy = is_healthy;
        // A node that was removed, or has yet to join, may list other members. Its list serves only to find a
        // healthy node.
        if (!is_healthy && !state.addresses.is_empty()) || state.addresses == addresses {
            return Ok(Vec::new());
        }
        state.addresses = addresses;
        Ok(state.missing_members())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        // No change of the state can panic halfway.
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// How long after the start of a search a call waits for the probes in flight, which may find a better
    /// node.
    fn patience(&self, declined: &[NodeId], now: Instant) -> Duration {
        let candidates = self.known.iter().filter(|(id, node)| node.is_usable(now) && !declined.contains(id));
        match candidates.map(|(_, node)| node.is_healthy).max() {
            _ if self.probing.is_empty() => Duration::ZERO,
            Some(true) => Duration::ZERO,
            Some(false) => SEARCH_INTERVAL,
            None => PROBE_INTERVAL,
        }
    }

    fn has_failed_finally(&self) -> bool {
        self.probing.is_empty() && self.failure.as_ref().is_some_and(|it| it.is_final)
    }

    fn missing_members(&self) -> Vec<Target> {
        let is_missing = |id: &NodeId| self.known.get(id).is_none_or(|node| node.answered.is_none());
        let missing = self.addresses.iter().filter(|(id, _)| is_missing(id));
        missing.map(|(_, address)| Target::Address(address.clone())).collect()
    }

    fn probe_failed(&mut self, target: &Target, failure: Failure) {
        if let Target::Node(id) = target {
            self.known.entry(*id).or_default().answered = None;
        }
        if self.failure.as_ref().is_none_or(|known| known.is_final) {
            self.failure = Some(failure);
        }
    }
}

impl Node {
    fn is_usable(&self, now: Instant) -> bool {
        self.answered.is_some_and(|answered| now < answered + PROBE_LIFE)
    }
}

impl Drop for Chosen<'_> {
    fn drop(&mut self) {
        if let Some(node) = self.nodes.lock().known.get_mut(&self.node) {
            node.in_flight -= 1;
        }
    }
}

impl From<AddressError> for Failure {
    fn from(error: AddressError) -> Self {
        let is_final = match &error {
            AddressError::Refused { refusal, .. } => {
                matches!(refusal, Refusal::WrongCluster { .. } | Refusal::Untrusted(_) | Refusal::NotQuorate)
            }
            AddressError::Unsupported | AddressError::Invalid { .. } | AddressError::Closed => true,
            _ => false,
        };
        Self { reason: error.to_string(), is_final }
    }
}

const NO_STORE: &str = "it serves no clients; it has not started its leaderless store";
const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// How long a client sends to a node after the node has answered its probe. A draining node relies on it, so
/// it must not grow.
pub(crate) const PROBE_LIFE: Duration = Duration::from_secs(2);
/// The interval of probes while no node answers.
const SEARCH_INTERVAL: Duration = Duration::from_millis(200);
const PROBE_TIMEOUT: Duration = Duration::from_secs(3);
