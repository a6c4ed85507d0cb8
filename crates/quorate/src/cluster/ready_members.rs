//! Follows which members are ready.
//!
//! A node asks each member whether it is ready, and says what it believes. The member holds its answer back
//! until that differs, or for a second. So the news of a stop arrives before the member's transport closes, and
//! silence shows a crash.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use futures_util::stream::{FuturesUnordered, StreamExt};
use quorate_core::NodeId;
use quorate_ring::Ring;
use quorate_transport::{Lane, ProtocolId, Registration, Rpc, Status, StatusCode, Transport};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

use super::lifecycle::Urgency;
use super::readiness::Readiness;
use super::supervisor::POLL_INTERVAL;

/// The members that are ready.
#[derive(Clone, Default)]
pub(super) struct ReadyMembers {
    /// In ascending order.
    pub(super) ids: Vec<NodeId>,
    /// `None` while no member is ready.
    pub(super) ring: Option<Ring>,
}

/// The application's side of a [`Tracker`].
#[derive(Clone)]
pub(super) struct Subscription {
    wanted: Arc<Notify>,
    members: watch::Receiver<ReadyMembers>,
}

impl Subscription {
    /// The first call starts the tracker. The channel closes when the node stops.
    pub(super) fn follow(&self) -> watch::Receiver<ReadyMembers> {
        self.wanted.notify_one();
        self.members.clone()
    }
}

pub(super) struct Tracker {
    wanted: Arc<Notify>,
    published: watch::Sender<ReadyMembers>,
    readiness: Readiness,
    /// How long a member may take to answer.
    limit: Duration,
}

enum News {
    /// This node's readiness, and the members that it knows.
    Own { is_ready: bool, members: BTreeSet<NodeId> },
    /// `None` if the peer has not answered.
    Peer { node: NodeId, answer: Option<bool> },
}

enum Question {
    Own { known: Option<bool> },
    Peer { node: NodeId, known: Option<bool>, pause: Duration },
}

impl Tracker {
    pub(super) fn new(readiness: Readiness, round_trip: Duration) -> (Self, Subscription) {
        let (published, members) = watch::channel(ReadyMembers::default());
        let wanted = Arc::<Notify>::default();
        let subscription = Subscription { wanted: Arc::clone(&wanted), members };
        (Self { wanted, published, readiness, limit: 2 * HOLD_MAX + 4 * round_trip }, subscription)
    }

    /// It sends nothing until the application has asked for the ready members.
    pub(super) async fn run(self, transport: &dyn Transport) -> Infallible {
        self.wanted.notified().await;
        let own = transport.local().node;
        let mut members = BTreeSet::new();
        // Each of these nodes has one open question. `None` stands for a node's first.
        let mut states = BTreeMap::from([(own, None)]);
        let mut open = FuturesUnordered::new();
        open.push(self.ask(transport, Question::Own { known: None }));
        loop {
            match open.next().await.expect("the node keeps asking itself") {
                News::Own { is_ready, members: listed } => {
                    members = listed;
                    members.insert(own);
                    states.insert(own, Some(is_ready));
                    open.push(self.ask(transport, Question::Own { known: Some(is_ready) }));
                    for &node in &members {
                        states.entry(node).or_insert_with(|| {
                            open.push(
                                self.ask(
                                    transport,
                                    Question::Peer { node, known: None, pause: Duration::ZERO },
                                ),
                            );
                            None
                        });
                    }
                }
                News::Peer { node, .. } if !members.contains(&node) => drop(states.remove(&node)),
                News::Peer { node, answer } => {
                    states.insert(node, Some(answer == Some(true)));
                    let pause = if answer.is_some() { Duration::ZERO } else { RETRY_PAUSE };
                    open.push(self.ask(transport, Question::Peer { node, known: answer, pause }));
                }
            }
            self.publish(&members, &states);
        }
    }

    async fn ask(&self, transport: &dyn Transport, question: Question) -> News {
        match question {
            Question::Own { known } => {
                let is_ready = changed_readiness(&self.readiness, known).await;
                // In this order, a node that has just joined has its peers when it counts as ready.
                News::Own { is_ready, members: self.members().await }
            }
            Question::Peer { node, known, pause } => {
                if !pause.is_zero() {
                    sleep(pause).await;
                }
                News::Peer {
                    node,
                    answer: IS_READY.within(self.limit).call(transport, node, &known).await.ok(),
                }
            }
        }
    }

    /// The members of any service. A service that cannot tell in time counts with the members that were ready.
    async fn members(&self) -> BTreeSet<NodeId> {
        let services = self.readiness.registry.services();
        let lists = Vec::from_iter(services.iter().map(|service| timeout(POLL_INTERVAL, service.members())));
        let mut members = BTreeSet::new();
        for list in join_all(lists).await {
            match list {
                Ok(Ok(list)) => members.extend(list),
                Ok(Err(_)) | Err(_) => members.extend(&self.published.borrow().ids),
            }
        }
        members
    }

    fn publish(&self, members: &BTreeSet<NodeId>, states: &BTreeMap<NodeId, Option<bool>>) {
        let state = |node: &NodeId| states.get(node).copied().flatten();
        let ids = Vec::from_iter(members.iter().copied().filter(|node| state(node) == Some(true)));
        self.published.send_if_modified(|current| {
            // Otherwise the first calls would all go to the member that has answered first.
            let is_early = current.ids.is_empty() && members.iter().any(|node| state(node).is_none());
            if is_early || current.ids == ids {
                return false;
            }
            let ring = Ring::new(ids.iter().copied()).ok().filter(|ring| !ring.is_empty());
            *current = ReadyMembers { ids, ring };
            true
        });
    }
}

/// Answers the peers' question until the result is dropped.
pub(super) fn answer_peers(transport: &dyn Transport, readiness: Readiness) -> Option<Registration> {
    let answer = move |_, known| {
        let readiness = readiness.clone();
        async move {
            tokio::select! {
                biased;
                // No open call may hold the transport's shutdown up.
                () = readiness.lifecycle.closing() => Err(Status::new(StatusCode::Rejected, "the node is stopping")),
                is_ready = changed_readiness(&readiness, known) => Ok(is_ready),
            }
        }
    };
    // Without an answer, the peers route no call to this node.
    let registered = IS_READY.serve(transport, answer);
    registered
        .inspect_err(|error| tracing::warn!(%error, "cannot tell the peers when this node is ready"))
        .ok()
}

/// Returns whether the node is ready, once that differs from `known` or [`HOLD_MAX`] has passed. It notices a
/// stop at once.
async fn changed_readiness(readiness: &Readiness, known: Option<bool>) -> bool {
    let end = Instant::now() + HOLD_MAX;
    loop {
        let is_ready = readiness.health().is_ok();
        if known != Some(is_ready) || Instant::now() >= end {
            return is_ready;
        }
        if is_ready {
            let _ = timeout(POLL_INTERVAL, readiness.lifecycle.requested(Urgency::Planned)).await;
        } else {
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Asks whether a node is ready. The request is the byte 0, or the byte 1 and the last answer. The response is
/// the byte 0 or 1. The previous release refuses it, and so never counts as ready.
const IS_READY: Rpc<Option<bool>, bool> = Rpc::frozen(ProtocolId::new(0x0065)).on_lane(Lane::Control);
const HOLD_MAX: Duration = Duration::from_secs(1);
const RETRY_PAUSE: Duration = Duration::from_millis(200);
