//! Which server a remote client calls.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use quorate_core::NodeId;
use quorate_transport::{AddressError, CallError, Reason, Transport};
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};

pub(super) struct Servers {
    pub(super) transport: Arc<dyn Transport>,
    source: Source,
    /// Counts the failures, and so selects a server. Clients start at different ones.
    turn: AtomicUsize,
}

enum Source {
    List(Vec<(NodeId, String)>),
    Seeds(Vec<String>, Mutex<Found>),
}

#[derive(Default)]
struct Found {
    /// The last addresses of the seeds. They serve while the names do not resolve.
    addresses: Vec<String>,
    /// The server in use, and the turn in which it was chosen.
    server: Option<(NodeId, usize)>,
}

impl Servers {
    pub(super) fn listed(transport: Arc<dyn Transport>, servers: Vec<(NodeId, String)>) -> Self {
        let turn = (transport.local().node.get() % servers.len() as u64) as usize;
        Self { transport, source: Source::List(servers), turn: turn.into() }
    }

    pub(super) fn seeded(transport: Arc<dyn Transport>, seeds: Vec<String>) -> Self {
        let turn = usize::from(transport.local().node.get() as u16);
        Self { transport, source: Source::Seeds(seeds, Mutex::default()), turn: turn.into() }
    }

    /// The server to call, and the turn to pass to [`failed`](Self::failed).
    pub(super) async fn current(&self) -> Result<(NodeId, usize), AddressError> {
        let (seeds, mut found) = match &self.source {
            Source::List(servers) => {
                let turn = self.turn.load(Ordering::Relaxed);
                return Ok((servers[turn % servers.len()].0, turn));
            }
            Source::Seeds(seeds, found) => (seeds, found.lock().await),
        };
        let turn = self.turn.load(Ordering::Relaxed);
        match found.server {
            Some((server, chosen)) if chosen == turn => return Ok((server, turn)),
            Some((server, _)) => _ = self.transport.suspend_peer(server),
            None => {}
        }
        self.resolve(seeds, &mut found.addresses).await?;
        let server = self.dial(&found.addresses, turn).await?;
        Ok(*found.server.insert((server, turn)))
    }

    /// Moves to the next server. Concurrent calls that fail on one server move only once.
    pub(super) fn failed(&self, turn: usize, cause: Option<&CallError>) {
        let _ = self.turn.compare_exchange(turn, turn.wrapping_add(1), Ordering::Relaxed, Ordering::Relaxed);
        if let (Source::List(servers), Some(CallError::NotSent(Reason::UnknownPeer))) = (&self.source, cause)
        {
            // Gossip removes a failed member's address from a transport that cannot suspend it.
            let (server, address) = &servers[turn % servers.len()];
            let _ = self.transport.set_peer_address(*server, address);
        }
    }

    async fn resolve(&self, seeds: &[String], addresses: &mut Vec<String>) -> Result<(), AddressError> {
        let limit = if addresses.is_empty() { Duration::MAX } else { RESOLVE_MAX };
        let answers =
            timeout(limit, join_all(seeds.iter().map(|seed| self.transport.resolve_seed(seed)))).await;
        let (mut new, mut failure) = (Vec::new(), None);
        for answer in answers.unwrap_or_default() {
            answer.map_or_else(|error| failure = Some(error), |answer| new.extend(answer));
        }
        // Name servers rotate their answers, which would defeat the turns.
        new.sort();
        if !new.is_empty() {
            *addresses = new;
        }
        failure.filter(|_| addresses.is_empty()).map_or(Ok(()), Err)
    }

    /// Dials from this turn's address on. An attempt that is slow continues beside the next.
    async fn dial(&self, addresses: &[String], turn: usize) -> Result<NodeId, AddressError> {
        let mut order = addresses.iter().cycle().skip(turn % addresses.len().max(1)).take(addresses.len());
        let (mut attempts, mut failure) = (FuturesUnordered::new(), None);
        loop {
            attempts.extend(order.next().map(|address| self.transport.dial(address)));
            tokio::select! {
                biased;
                ended = attempts.next() => match ended {
                    Some(Ok(server)) => return Ok(server),
                    // A refusal, such as a wrong secret, says the most.
                    Some(Err(_)) if matches!(failure, Some(AddressError::Refused { .. })) => {}
                    Some(Err(error)) => failure = Some(error),
                    None => return Err(failure.unwrap_or_else(|| AddressError::unreachable("", "no seed has an address"))),
                },
                () = sleep(STAGGER) => {}
            }
        }
    }
}

/// How long the names may take to resolve while there is an earlier answer.
const RESOLVE_MAX: Duration = Duration::from_millis(500);
const STAGGER: Duration = Duration::from_millis(250);
