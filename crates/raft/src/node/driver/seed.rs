//! The task of a node with a [`Seed`]. It finds the other processes and reports to the leader. On the leader,
//! it manages the members through the calls that an operator has.
//!
//! Nodes exchange an [`Introduction`] in each call. `finding` uses those to form or join a cluster, and
//! `managing` to change the members. A member is *settled* once the autopilot has given it a vote, or has
//! found that it needs none.

mod agreement;
mod autopilot;
mod failure;
mod finding;
mod introduction;
mod leader;
mod managing;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join;
use quorate_core::NodeId;
use quorate_driver::Driver;
use quorate_driver::init::{Enrolment, Key, Service};
use quorate_transport::Transport;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use self::failure::Failure;
pub(crate) use self::failure::FailureNotice;
use self::introduction::Introduction;
use super::{RaftHost, Request};
use crate::engine::status::Availability;
use crate::engine::{Event, Formation, Overview, Status};
use crate::node::links::{Links, TransportLinks};
use crate::types::config::Config;
use crate::types::error::StartError;
use crate::types::seed::{Disagreement, Seed, WaitReason};

/// What the task asks of the engine's task.
pub(crate) enum SeedRequest {
    /// Hands over the task, which ends with the node.
    Own(JoinHandle<()>, Box<FailureNotice>),
    Overview(oneshot::Sender<Overview>),
    Form(Formation),
    /// All expected processes have answered, and none has a log. It has their number.
    ClusterMissing(usize),
    /// Whether a step is [pending](Seeding::pending).
    Unsettled(bool),
    Emit(Event),
}

/// What the task shares with the node's handles and the transport.
#[derive(Clone)]
pub(crate) struct Seeding {
    pub(crate) has_autopilot: bool,
    interval: Duration,
    state: Arc<Mutex<SeedState>>,
}

#[derive(Default)]
struct SeedState {
    own: Introduction,
    /// The latest introduction of each member, and of the other nodes that were heard recently.
    heard: BTreeMap<NodeId, Heard>,
    /// The same for the nodes with another cluster's log.
    foreign: BTreeMap<NodeId, Heard>,
    /// On a leader: the members whose role is final for now.
    settled: BTreeSet<NodeId>,
    doubt: Option<WaitReason>,
    disagreements: Vec<Disagreement>,
    /// The addresses at which a process has answered during the latest search, but does not run this group.
    without_group: BTreeSet<String>,
    /// Whether this process has been ready in its final role, and cannot have lost that role while it was out
    /// of touch.
    is_settled: bool,
    unready_since: Option<Instant>,
    /// Whether it has started or settled as a voter. That counts for as long as it has a vote.
    was_voter: bool,
    /// Whether the configuration has an address for this node that is not known to be its own.
    has_moved: bool,
    /// Whether the leader has no seed, and so records no address.
    has_unseeded_leader: bool,
    is_leaving: bool,
    /// What the engine last got in [`SeedRequest::Unsettled`].
    reported_unsettled: bool,
}

/// A peer's latest introduction, and when it arrived.
struct Heard {
    at: Instant,
    introduction: Introduction,
}

struct Task {
    config: Config,
    seed: Seed,
    driver: Arc<Driver<RaftHost>>,
    transport: Arc<dyn Transport>,
    shared: Seeding,
    enrolment: Enrolment,
}

/// The links of a node with a seed, if they and the seed's addresses can work.
pub(crate) fn check(config: &Config, links: &dyn Links) -> Result<Option<TransportLinks>, StartError> {
    let Some(seed) = &config.seed else { return Ok(None) };
    for address in &seed.addresses {
        let unusable = |reason| StartError::UnusableSeed { address: address.clone(), reason };
        links.check_address(address).map_err(unusable)?;
    }
    let unsupported =
        || StartError::Transport("a seed needs `TransportLinks`; see `Links::transport_links`".to_owned());
    links.transport_links().map(Some).ok_or_else(unsupported)
}

fn enrolment(config: &Config, seed: &Seed, transport: &Arc<dyn Transport>) -> Enrolment {
    let service = Service {
        key: Key::Group(config.group),
        name: config.service.clone().unwrap_or_else(|| format!("group {}", config.group)),
        seed: seed.addresses.clone(),
        size: seed.size,
        may_bootstrap: seed.may_bootstrap,
        ban: config.bootstrap_ban,
    };
    Enrolment::new(transport, service)
}

/// Checks that an empty node can find its cluster. A member may still reach its peers by their IDs.
pub(crate) fn check_dial(config: &Config, links: &TransportLinks) -> Result<(), StartError> {
    let Some(seed) = &config.seed else { return Ok(()) };
    quorate_driver::seed::require_dial(&**links.transport()).map_err(|error| StartError::UnusableSeed {
        address: seed.addresses.join(","),
        reason: error.to_string(),
    })
}

impl Seeding {
    pub(crate) fn start(
        config: &Config,
        driver: Arc<Driver<RaftHost>>,
        links: &TransportLinks,
    ) -> Option<Self> {
        let seed = config.seed.clone()?;
        let transport = Arc::clone(links.transport());
        let own = Introduction {
            size: seed.size as u8,
            voters: seed.autopilot.map(|_| seed.voters() as u8),
            priority: seed.leader_priority,
            address: transport.advertised_address().unwrap_or_default(),
            zone: seed.zone.clone().unwrap_or_default(),
            ..Introduction::default()
        };
        let shared = Self {
            has_autopilot: seed.autopilot.is_some(),
            interval: seed.interval,
            state: Arc::new(Mutex::new(SeedState { own, ..SeedState::default() })),
        };
        let notice = Box::new(FailureNotice::new(config, Arc::clone(&transport), shared.clone()));
        let task = Task {
            config: config.clone(),
            enrolment: enrolment(config, &seed, &transport),
            seed,
            driver: Arc::clone(&driver),
            transport,
            shared: shared.clone(),
        };
        // An `init` right after the start must not overlook the group.
        task.enrolment.set_starting(true);
        task.enrolment.publish();
        let links = links.clone();
        let answering = shared.clone();
        let task = tokio::spawn(async move {
            let Some(first) = task.overview().await else { return };
            // Only now, so that a node with a log never says that it is empty.
            links.answer_calls(move |from, call| {
                Ok(answering.answer(from, Introduction::decode(call)?).encode())
            });
            task.enrolment.set_starting(false);
            join(task.find_leader(&first), task.manage_members()).await;
        });
        let abort = task.abort_handle();
        if driver.send(Request::Seed(SeedRequest::Own(task, notice))).is_err() {
            abort.abort();
        }
        Some(shared)
    }

    pub(crate) fn doubt(&self) -> Option<WaitReason> {
        self.lock().doubt.clone()
    }

    /// Why a peer has stopped, if it has said so and has not been heard since.
    pub(crate) fn failure_of(&self, node: NodeId) -> Option<Failure> {
        self.lock().heard.get(&node)?.introduction.failure
    }

    /// The addresses of the processes that have no log and are asking to be added.
    pub(crate) fn empty_peers(&self) -> Vec<String> {
        let is_waiting = |heard: &&Heard| {
            heard.introduction.instance.is_none() && heard.at.elapsed() <= WAITING_INTERVALS * self.interval
        };
        let state = self.lock();
        state.heard.values().filter(is_waiting).map(|heard| heard.introduction.address.clone()).collect()
    }

    pub(crate) fn disagreements(&self) -> Vec<Disagreement> {
        self.lock().disagreements.clone()
    }

    /// What a node that can answer calls still waits for, before the cluster can rely on it.
    pub(crate) fn pending(&self, status: &Status) -> Option<&'static str> {
        self.lock().pending(status, self.has_autopilot)
    }

    /// Stops or resumes asking to be added. Returns the previous setting.
    pub(crate) fn set_leaving(&self, is_leaving: bool) -> bool {
        let mut state = self.lock();
        state.own.wants_to_join &= !is_leaving;
        std::mem::replace(&mut state.is_leaving, is_leaving)
    }

    fn answer(&self, from: NodeId, theirs: Introduction) -> Introduction {
        let mut state = self.lock();
        state.hear(from, theirs);
        Introduction { settles_caller: state.settled.contains(&from), ..state.own.clone() }
    }

    fn lock(&self) -> MutexGuard<'_, SeedState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl SeedState {
    fn pending(&self, status: &Status, has_autopilot: bool) -> Option<&'static str> {
        if self.has_moved && !self.has_unseeded_leader {
            return Some(match self.own.address.is_empty() {
                true => {
                    "this node does not know its own address; wait until the seed lists it, or have the transport advertise one"
                }
                false => "the leader has yet to record this node's new address",
            });
        }
        let is_settled = !has_autopilot || self.is_settled || (self.was_voter && status.voter);
        (!is_settled)
            .then_some("the autopilot has yet to give this node a vote, or to find that it needs none")
    }

    /// A node of another cluster is kept apart, because it must not redirect a member's traffic.
    fn hear(&mut self, node: NodeId, theirs: Introduction) {
        self.foreign.remove(&node);
        let table = if self.own.is_related(&theirs) { &mut self.heard } else { &mut self.foreign };
        if table.len() < HEARD_MAX || table.contains_key(&node) {
            table.insert(node, Heard { at: Instant::now(), introduction: theirs });
        }
    }

    /// The nodes that were heard within the last two intervals.
    fn recent(&self, interval: Duration) -> impl Iterator<Item = (NodeId, &Introduction)> {
        let recent = self.heard.iter().filter(move |(_, heard)| heard.at.elapsed() <= 2 * interval);
        recent.map(|(node, heard)| (*node, &heard.introduction))
    }
}

impl Task {
    /// Asks the engine, and updates this node's introduction. It waits while the engine is overloaded.
    async fn overview(&self) -> Option<Overview> {
        let overview = loop {
            match self.driver.call(|reply| Request::Seed(SeedRequest::Overview(reply))).await {
                Err(quorate_driver::Error::Full { .. }) => sleep(self.seed.interval).await,
                result => break result.ok()?,
            }
        };
        if overview.status.durable > 0 {
            self.enrolment.note_data(overview.members.iter().copied());
        } else if overview.has_seen_cluster {
            self.enrolment.note_cluster();
        }
        let state = &mut *self.shared.lock();
        state.own.instance = overview.instance;
        state.own.has_seen_cluster = overview.has_seen_cluster;
        state.own.wants_to_join = !state.is_leaving && !overview.status.is_caught_up();
        state.has_moved = overview.address.as_ref().is_some_and(|recorded| *recorded != state.own.address);
        state.was_voter |= state.is_settled && overview.status.voter;
        let is_ready = overview.status.is_caught_up();
        let unready = (!is_ready).then(|| state.unready_since.unwrap_or_else(Instant::now));
        state.unready_since = unready;
        state.is_settled &= match overview.status.availability {
            Availability::Ready | Availability::Disputed => true,
            Availability::NotMember => false,
            // A spare stays settled through an election.
            _ => {
                !overview.status.voter
                    && unready.is_some_and(|since| {
                        since.elapsed() < self.config.election_timeout_max.saturating_mul(5)
                    })
            }
        };
        state.own.leader = overview.status.leader.and_then(|leader| {
            let heard = state.heard.get(&leader).map(|heard| &heard.introduction.address);
            let own = (leader == self.config.node).then_some(&state.own.address);
            Some((leader, own.or(heard)?.clone()))
        });
        self.report_pending(state, &overview.status);
        Some(overview)
    }

    /// Tells the engine what the node's health check sees.
    fn report_pending(&self, state: &mut SeedState, status: &Status) {
        let is_unsettled = state.pending(status, self.shared.has_autopilot).is_some();
        if is_unsettled != state.reported_unsettled
            && self.driver.send(Request::Seed(SeedRequest::Unsettled(is_unsettled))).is_ok()
        {
            state.reported_unsettled = is_unsettled;
        }
    }

    /// An overloaded engine may refuse the request. An event is then lost, and any other request is repeated
    /// after the next search.
    fn send(&self, request: SeedRequest) {
        let _ = self.driver.send(Request::Seed(request));
    }
}

const HEARD_MAX: usize = 1024;
/// For how many of the seed's intervals an empty node counts as waiting. It pauses for up to five between two
/// searches.
const WAITING_INTERVALS: u32 = 15;
/// How many of the seed's intervals pass between two searches of a leader.
const LEADER_SEARCH: u32 = 30;
