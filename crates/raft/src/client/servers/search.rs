//! Resolves the seeds, and dials their addresses and the known members until one answers.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use quorate_core::NodeId;
use quorate_transport::Transport;
use quorate_transport::error::{AddressError, Refusal};
use tokio::time::timeout;

pub(super) struct Search {
    pub(super) transport: Arc<dyn Transport>,
    pub(super) seeds: Vec<String>,
    /// The seeds' earlier addresses.
    pub(super) resolved: Vec<String>,
    pub(super) members: Vec<String>,
    /// The search starts after this address.
    pub(super) previous: Option<String>,
    /// The addresses of a successor, which would win the race against a slow server of this cluster.
    pub(super) avoided: Vec<String>,
}

#[derive(Clone)]
pub(super) struct Found {
    pub(super) resolved: Vec<String>,
    pub(super) server: Result<(NodeId, String), Arc<AddressError>>,
    /// Set if there is no server, and more than half of the addresses have refused the credential or the
    /// cluster name.
    pub(super) refusal: Option<String>,
}

impl Search {
    pub(super) async fn run(self) -> Found {
        let Self { transport, seeds, resolved, members, previous, avoided } = self;
        let limit = if resolved.is_empty() { Duration::MAX } else { RESOLVE_MAX };
        let (new, failure) = resolve(&*transport, &seeds, limit).await;
        let resolved = if new.is_empty() { resolved } else { new };
        // Name servers rotate their answers, which would defeat the turns.
        let mut addresses = [resolved.clone(), members].concat();
        addresses.sort();
        addresses.dedup();
        if addresses.iter().any(|address| !avoided.contains(address)) {
            addresses.retain(|address| !avoided.contains(address));
        }
        let next = previous.map(|previous| addresses.partition_point(|address| *address <= previous));
        let start = start(&*transport, addresses.len(), next);
        addresses.rotate_left(start);
        let count = addresses.len();
        let mut refusals = Vec::new();
        let server = dial(&*transport, addresses, failure, &mut refusals).await.map_err(Arc::new);
        // A few refusals may come from addresses that another deployment has taken over during an outage.
        let is_refused = server.is_err() && 2 * refusals.len() > count;
        let refusal = if is_refused { refusals.pop() } else { None };
        Found { resolved, server, refusal }
    }
}

/// Where to start among `count` servers. Without a `next` one, clients start at different ones.
pub(super) fn start(transport: &dyn Transport, count: usize, next: Option<usize>) -> usize {
    (next.map_or(transport.local().node.get(), |next| next as u64) % count.max(1) as u64) as usize
}

/// The seeds' distinct addresses, in order.
async fn resolve(
    transport: &dyn Transport,
    seeds: &[String],
    limit: Duration,
) -> (Vec<String>, Option<AddressError>) {
    let answers = timeout(limit, join_all(seeds.iter().map(|seed| transport.resolve_seed(seed)))).await;
    let mut addresses = BTreeSet::new();
    let mut failure = None;
    for answer in answers.unwrap_or_default() {
        match answer {
            Ok(resolved) => addresses.extend(resolved),
            Err(error) => failure = Some(error),
        }
    }
    (Vec::from_iter(addresses), failure)
}

/// Dials in order. An attempt that is slow continues beside the next. Each refused credential or cluster name
/// is added to `refusals`.
async fn dial(
    transport: &dyn Transport,
    addresses: Vec<String>,
    mut failure: Option<AddressError>,
    refusals: &mut Vec<String>,
) -> Result<(NodeId, String), AddressError> {
    let mut addresses = addresses.into_iter();
    let mut attempts = FuturesUnordered::new();
    loop {
        if let Some(address) = addresses.next() {
            attempts.push(async { transport.dial(&address).await.map(|node| (node, address)) });
        }
        let ended = timeout(STAGGER, attempts.next()).await;
        if let Ok(Some(Err(error @ AddressError::Refused { refusal, .. }))) = &ended {
            if matches!(refusal, Refusal::Untrusted(_) | Refusal::WrongCluster { .. }) {
                refusals.push(error.to_string());
            }
        }
        match ended {
            Ok(Some(Ok(server))) => return Ok(server),
            // A refusal, such as a wrong secret, says the most.
            Ok(Some(Err(_))) if matches!(failure, Some(AddressError::Refused { .. })) => {}
            Ok(Some(Err(error))) => failure = Some(error),
            Ok(None) => {
                return Err(
                    failure.unwrap_or_else(|| AddressError::unreachable("", "no seed has an address"))
                );
            }
            Err(_) => {}
        }
    }
}

/// One caller's copy of the error of a search.
pub(super) fn unshare(error: Arc<AddressError>) -> AddressError {
    Arc::try_unwrap(error).unwrap_or_else(|error| match &*error {
        AddressError::Unsupported => AddressError::Unsupported,
        AddressError::Closed => AddressError::Closed,
        AddressError::Refused { address, refusal, .. } => AddressError::refused(address, *refusal),
        AddressError::Invalid { address, cause, .. } => AddressError::invalid(address, cause.to_string()),
        AddressError::Unreachable { address, cause, .. } => {
            AddressError::unreachable(address, cause.to_string())
        }
        _ => AddressError::unreachable("", error),
    })
}

/// How long the names may take to resolve while there is an earlier answer.
const RESOLVE_MAX: Duration = Duration::from_millis(500);
const STAGGER: Duration = Duration::from_millis(250);
