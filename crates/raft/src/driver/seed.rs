//! The task of a node with a [`Seed`]. It finds the other processes and reports to the leader. On the leader, it manages
//! the members through the calls that an operator has.

mod autopilot;
mod introduction;
mod leader;
mod search;

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::{join, join_all};
use quorate_core::{Fingerprint, NodeId};
use quorate_driver::Driver;
use quorate_transport::{AddressError, Lane, Message, Refusal, Transport};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use self::introduction::Introduction;
use self::leader::Leader;
use self::search::{Answer, Findings, Listed};
use super::{RaftHost, Request};
use crate::config::Config;
use crate::engine::{Event, Formation, Overview};
use crate::error::{AdminError, StartError, UnusableAddress};
use crate::links::{Links, RAFT_PROTOCOL, TransportLinks};
use crate::seed::{Decision, Doubt, Seed};
use crate::state_machine::StateMachine;
use crate::status::{Availability, RoleKind};

/// What the task asks of the engine's task.
pub(crate) enum SeedRequest {
    /// Hands over the task, which ends with the node.
    Own(JoinHandle<()>),
    Overview(oneshot::Sender<Overview>),
    Form(Formation),
    Emit(Event),
}

/// What the task shares with the node's handles and the transport.
#[derive(Clone, Default)]
pub(crate) struct Seeding(Arc<Mutex<Board>>);

#[derive(Default)]
struct Board {
    own: Introduction,
    /// The latest introduction of each member, and of the other nodes that were heard recently.
    heard: BTreeMap<NodeId, (Instant, Introduction)>,
    doubt: Option<Doubt>,
    is_leaving: bool,
}

struct Task<S: StateMachine> {
    config: Config,
    seed: Seed,
    driver: Arc<Driver<RaftHost<S>>>,
    transport: Arc<dyn Transport>,
    shared: Seeding,
}

/// The links of a node with a seed, if they and the seed's addresses can work.
pub(crate) fn check(config: &Config, links: &dyn Links) -> Result<Option<TransportLinks>, StartError> {
    let Some(seed) = &config.seed else { return Ok(None) };
    for address in &seed.addresses {
        let unusable = |reason| UnusableAddress { node: config.node, address: address.clone(), reason };
        links.check_address(address).map_err(unusable)?;
    }
    let unsupported =
        || StartError::Transport("a seed needs `TransportLinks`; see `Links::transport_links`".to_owned());
    links.transport_links().filter(|_| links.supports_envelopes()).map(Some).ok_or_else(unsupported)
}

impl Seeding {
    pub(crate) fn start<S: StateMachine>(
        config: &Config,
        driver: Arc<Driver<RaftHost<S>>>,
        links: &TransportLinks,
    ) -> Option<Self> {
        let (seed, transport) = (config.seed.clone()?, Arc::clone(links.transport()));
        let own = Introduction {
            size: seed.size as u8,
            priority: seed.leader_priority,
            address: transport.advertised_address().unwrap_or_default(),
            zone: seed.zone.clone().unwrap_or_default(),
            ..Introduction::default()
        };
        let shared = Self(Arc::new(Mutex::new(Board { own, ..Board::default() })));
        let task = Task {
            config: config.clone(),
            seed,
            driver: Arc::clone(&driver),
            transport,
            shared: shared.clone(),
        };
        let (links, answering) = (links.clone(), shared.clone());
        let task = tokio::spawn(async move {
            let Some(first) = task.overview().await else { return };
            // Only now, so that a node with a log never says that it is empty.
            links.answer_calls(move |from, call| {
                Ok(answering.answer(from, Introduction::decode(call)?).encode())
            });
            join(task.find_leader(&first), task.manage_members()).await;
        });
        let abort = task.abort_handle();
        driver.send(Request::Seed(SeedRequest::Own(task))).unwrap_or_else(|_| abort.abort());
        Some(shared)
    }

    pub(crate) fn doubt(&self) -> Option<Doubt> {
        self.lock().doubt.clone()
    }

    /// Stops asking to be added.
    pub(crate) fn leave(&self) {
        let mut board = self.lock();
        (board.is_leaving, board.own.wants_to_join) = (true, false);
    }

    fn answer(&self, from: NodeId, theirs: Introduction) -> Introduction {
        let mut board = self.lock();
        board.hear(from, theirs);
        board.own.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Board> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Board {
    /// Ignores a node of another cluster, which must not redirect a member's traffic.
    fn hear(&mut self, node: NodeId, theirs: Introduction) {
        if self.own.is_related(&theirs) && (self.heard.len() < HEARD_MAX || self.heard.contains_key(&node)) {
            self.heard.insert(node, (Instant::now(), theirs));
        }
    }

    fn recent(&self, interval: Duration) -> impl Iterator<Item = (NodeId, &Introduction)> {
        let recent = self.heard.iter().filter(move |(_, (at, _))| at.elapsed() <= 2 * interval);
        recent.map(|(node, (_, theirs))| (*node, theirs))
    }
}

impl<S: StateMachine> Task<S> {
    /// Asks the engine, and updates this node's introduction. It waits while the engine is overloaded.
    async fn overview(&self) -> Option<Overview> {
        let overview = loop {
            match self.driver.call(|reply| Request::Seed(SeedRequest::Overview(reply))).await {
                Err(quorate_driver::Error::Full { .. }) => sleep(self.seed.interval).await,
                result => break result.ok()?,
            }
        };
        let board = &mut *self.shared.lock();
        (board.own.instance, board.own.has_seen_cluster) = (overview.instance, overview.has_seen_cluster);
        board.own.wants_to_join = !board.is_leaving && overview.status.availability != Availability::Ready;
        board.own.leader = overview.status.leader.and_then(|leader| {
            let heard = board.heard.get(&leader).map(|(_, theirs)| &theirs.address);
            let own = (leader == self.config.node).then_some(&board.own.address);
            Some((leader, own.or(heard)?.clone()))
        });
        Some(overview)
    }

    /// Reports to the leader, and searches behind the seed while that fails or the node is not ready.
    async fn find_leader(&self, first: &Overview) -> Option<()> {
        // A node that may have voted has forgotten the addresses that it knew then.
        let patience = if first.status.term > 0 { self.seed.stale_max } else { Duration::ZERO };
        let listens_until = Instant::now() + patience.max(self.config.bootstrap_wait).min(PATIENCE_MAX);
        let (mut listed, mut searches) = (Listed::default(), 0);
        loop {
            let status = self.overview().await?.status;
            let has_reported = match status.leader {
                Some(leader) => leader == status.node || self.introduce(leader).await.is_ok(),
                None => false,
            };
            if has_reported
                && status.availability == Availability::Ready
                && !self.shared.lock().own.address.is_empty()
            {
                if std::mem::take(&mut searches) > 0 {
                    self.send(SeedRequest::Form(Formation::Wait));
                    self.report(None);
                }
            } else {
                let findings = self.search(&mut listed).await;
                let doubt = self.conclude(&findings, &self.overview().await?, Instant::now() < listens_until);
                searches = if self.report(doubt) { 1 } else { searches + 1 };
            }
            sleep(self.seed.interval * (searches / QUICK_SEARCHES).clamp(1, 5)).await;
        }
    }

    async fn search(&self, listed: &mut Listed) -> Findings {
        let (mut addresses, mut unresolved) = (Vec::new(), None);
        for answer in join_all(self.seed.addresses.iter().map(|seed| self.transport.resolve_seed(seed))).await
        {
            answer
                .map_or_else(|error| unresolved = Some(error.to_string()), |answer| addresses.extend(answer));
        }
        listed.update(addresses, unresolved.is_none(), self.seed.stale_max);
        let answers = join_all(listed.addresses().map(|address| self.meet(address))).await;
        let findings = Findings { unresolved, answers: listed.addresses().cloned().zip(answers).collect() };
        let leader = {
            let own = &mut self.shared.lock().own;
            // A transport that listens on all interfaces advertises no address.
            if own.address.is_empty() {
                own.address = findings.own_addresses().next().cloned().unwrap_or_default();
            }
            findings
                .nodes()
                .filter(|(_, theirs)| own.is_related(theirs))
                .find_map(|(_, theirs)| theirs.leader.clone())
        };
        // The seed may not list the leader yet.
        if let Some((leader, address)) = leader {
            if leader != self.config.node && findings.nodes().all(|(node, _)| node != leader) {
                self.meet(&address).await;
            }
        }
        findings
    }

    async fn meet(&self, address: &str) -> Answer {
        let node = match self.transport.dial(address).await {
            Ok(node) => node,
            Err(AddressError::Refused { refusal: Refusal::Itself, .. }) => return Answer::Itself,
            Err(error) => return Answer::Silent(error.to_string()),
        };
        let answer = self.introduce(node).await;
        if !self.shared.lock().heard.contains_key(&node) {
            self.transport.suspend_peer(node);
        }
        answer.map_or_else(Answer::Silent, |theirs| Answer::Node(node, theirs))
    }

    async fn introduce(&self, to: NodeId) -> Result<Introduction, String> {
        let own = self.shared.lock().own.encode();
        let limit = self.seed.interval.max(self.config.election_timeout_max);
        let call = Message::new(RAFT_PROTOCOL, own)
            .on_channel(self.config.group)
            .on_lane(Lane::Control)
            .within(limit);
        let response = self.transport.call(to, call).await.map_err(|error| error.to_string())?;
        let theirs = Introduction::decode(&response).map_err(|error| error.to_string())?;
        self.shared.lock().hear(to, theirs.clone());
        Ok(theirs)
    }

    /// Tells the engine with whom it may form a cluster, and returns why the node waits.
    fn conclude(&self, findings: &Findings, overview: &Overview, is_listening: bool) -> Option<Doubt> {
        let own = &mut self.shared.lock().own;
        let (formation, doubt) = if overview.status.last.index > 0 {
            let foreign = findings.nodes().find(|(_, theirs)| !own.is_related(theirs));
            let is_out = overview.status.availability == Availability::NotMember;
            let doubt = foreign.map(|(node, _)| Doubt::ForeignCluster(node));
            (Formation::Wait, doubt.or(findings.member().filter(|_| is_out).map(Doubt::NotAdded)))
        } else {
            match findings.initial_members(&self.seed, self.config.node, own) {
                Err(doubt @ Doubt::NotAdded(_)) => (Formation::Never, Some(doubt)),
                Err(doubt) => (Formation::Wait, Some(doubt)),
                Ok(_) if is_listening => (Formation::Wait, Some(Doubt::Listening)),
                Ok(members) => {
                    let other = findings.nodes().find(|(_, theirs)| theirs.view != view(&members));
                    (Formation::With(members), other.map(|(node, _)| Doubt::OtherView(node)))
                }
            }
        };
        own.view = if let Formation::With(members) = &formation { view(members) } else { 0 };
        self.send(SeedRequest::Form(formation));
        doubt
    }

    /// Returns whether the doubt has changed.
    fn report(&self, doubt: Option<Doubt>) -> bool {
        let is_new = std::mem::replace(&mut self.shared.lock().doubt, doubt.clone()) != doubt;
        if let Some(doubt) = doubt.filter(|_| is_new) {
            self.send(SeedRequest::Emit(Event::Waiting(doubt)));
        }
        is_new
    }

    /// Keeps the transport's addresses current and, on a leader, carries out one decision after another.
    async fn manage_members(&self) -> Option<()> {
        let (mut leader, mut contacts) = (Leader::default(), BTreeSet::new());
        loop {
            let overview = self.overview().await?;
            self.update_contacts(&overview, &mut contacts);
            if !self.lead(&overview, &mut leader).await {
                sleep(self.seed.interval).await;
            }
        }
    }

    /// `contacts` are the nodes that the transport keeps connections to on this node's behalf.
    fn update_contacts(&self, overview: &Overview, contacts: &mut BTreeSet<NodeId>) {
        let (board, members) = (&mut *self.shared.lock(), &overview.members);
        for (node, theirs) in
            board.recent(self.seed.interval).filter(|(_, theirs)| !theirs.address.is_empty())
        {
            // An address that the transport cannot use is reported when the leader tries to record it.
            let _ = self.transport.set_peer_address(node, &theirs.address);
        }
        contacts.extend(board.heard.keys());
        board.heard.retain(|node, (at, theirs)| {
            // A wish from before a removal must not undo it.
            theirs.wants_to_join &= !members.contains(node);
            members.contains(node) || at.elapsed() <= 10 * self.seed.interval
        });
        let current = BTreeSet::from_iter(members.iter().chain(board.heard.keys()).copied());
        contacts.difference(&current).for_each(|node| _ = self.transport.suspend_peer(*node));
        *contacts = current;
    }

    /// Returns whether a change was made.
    async fn lead(&self, overview: &Overview, leader: &mut Leader) -> bool {
        let Overview { status, report, .. } = overview;
        let Some(report) = report.as_ref().filter(|_| status.role == RoleKind::Leader) else { return false };
        if leader.term != status.term {
            *leader = Leader::new(status.term);
        }
        leader.observe(report);
        let step = leader.decide(status.node, &self.seed, report, &self.shared.lock());
        let Some((action, reason)) = step.filter(|_| !report.configuration.is_joint()) else { return false };
        let mut result = None;
        if let Some(request) = leader::request(&action, report.configuration.version) {
            let call = self.driver.call(|reply| Request::Admin(request, reply));
            result = Some(match timeout(self.config.proposal_timeout, call).await {
                Ok(Ok(result)) => result.map(drop),
                Ok(Err(_)) => Err(AdminError::Overloaded),
                Err(_) => Err(AdminError::TimedOut),
            });
        }
        let is_done = result == Some(Ok(()));
        if !is_done {
            leader.hold(action.clone());
        }
        let decision = Decision { action, reason, error: result.and_then(Result::err) };
        self.send(SeedRequest::Emit(Event::Decided(Box::new(decision))));
        is_done
    }

    /// A request that is refused is an event that is lost, or is repeated after the next search.
    fn send(&self, request: SeedRequest) {
        let _ = self.driver.send(Request::Seed(request));
    }
}

fn view(members: &BTreeMap<NodeId, String>) -> u64 {
    let mut hash = Fingerprint::default();
    members.keys().for_each(|node| node.get().hash(&mut hash));
    hash.finish() | 1
}

const HEARD_MAX: usize = 1024;
/// After each this many searches with the same result, the pause grows by one interval.
const QUICK_SEARCHES: u32 = 10;
const PATIENCE_MAX: Duration = Duration::from_secs(24 * 60 * 60);
