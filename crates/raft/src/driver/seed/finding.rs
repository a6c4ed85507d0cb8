//! The half of the task that finds a cluster or forms one, and then reports to its leader.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::time::Duration;

use futures_util::future::{join, join_all};
use quorate_core::wire::Error as WireError;
use quorate_core::{Fingerprint, NodeId};
use quorate_transport::{AddressError, CallError, Lane, Message, Refusal, StatusCode};
use tokio::time::{Instant, sleep};

use super::introduction::Introduction;
use super::search::{Answer, Findings, Listed};
use super::{Board, LEADER_SEARCH, SeedRequest, Task};
use crate::engine::{Event, Formation, Overview, Status};
use crate::links::RAFT_PROTOCOL;
use crate::seed::Doubt;
use crate::state_machine::StateMachine;
use crate::status::{Availability, RoleKind};

impl<S: StateMachine> Task<S> {
    /// Reports to the leader, and searches behind the seed while that fails or the node is not ready.
    pub(super) async fn find_leader(&self, first: &Overview) -> Option<()> {
        // A node that may have voted has forgotten the addresses that it knew then.
        let patience = if first.status.term > 0 { self.seed.stale_max } else { Duration::ZERO };
        let listens_until = Instant::now() + patience.max(self.config.bootstrap_wait).min(PATIENCE_MAX);
        self.shared.lock().was_voter = first.status.voter;
        let (mut listed, mut searches, mut searched) = (Listed::default(), 0, Instant::now());
        loop {
            let Overview { status, address, .. } = self.overview().await?;
            let is_ready = status.availability == Availability::Ready;
            let has_reported = self.report_to_leader(&status).await;
            if has_reported && is_ready && !self.shared.lock().own.address.is_empty() {
                searches = 0;
                self.report(None);
                // Only a search shows another cluster that also has a leader.
                if status.role == RoleKind::Leader && searched.elapsed() >= LEADER_SEARCH * self.seed.interval
                {
                    self.search(&mut listed).await;
                    searched = Instant::now();
                }
            } else {
                let (findings, ()) = join(self.search(&mut listed), self.try_recorded_address(address)).await;
                let doubt = self.conclude(&findings, &self.overview().await?, Instant::now() < listens_until);
                searches = if self.report(doubt) { 1 } else { searches + 1 };
            }
            sleep(self.seed.interval * (searches / QUICK_SEARCHES).clamp(1, 5)).await;
        }
    }

    /// Returns whether a leader has this node's introduction.
    async fn report_to_leader(&self, status: &Status) -> bool {
        let (is_settled, is_unseeded) = match status.leader {
            None => return false,
            Some(leader) if leader == status.node => (true, false),
            Some(leader) => match self.introduce(leader).await {
                Ok(theirs) => (theirs.settles_caller, false),
                // The leader has no seed, and so no autopilot.
                Err(CallError::Remote(refusal)) if refusal.code() == StatusCode::Unsupported => (true, true),
                Err(_) => return false,
            },
        };
        let mut board = self.shared.lock();
        board.is_settled |= is_settled && status.availability == Availability::Ready;
        board.has_unseeded_leader = is_unseeded;
        self.report_pending(&mut board, status);
        true
    }

    /// A member that the seed does not list may still be where it was.
    async fn try_recorded_address(&self, recorded: Option<String>) {
        let Some(address) = recorded.filter(|_| self.shared.lock().own.address.is_empty()) else { return };
        if let Answer::Itself = self.meet(&address).await {
            let board = &mut *self.shared.lock();
            (board.own.address, board.has_moved) = (address, false);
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
        answer.map_or_else(|error| Answer::Silent(error.to_string()), |theirs| Answer::Node(node, theirs))
    }

    async fn introduce(&self, to: NodeId) -> Result<Introduction, CallError> {
        let own = self.shared.lock().own.encode();
        let limit = self.seed.interval.max(self.config.election_timeout_max);
        let call = Message::new(RAFT_PROTOCOL, own)
            .on_channel(self.config.group)
            .on_lane(Lane::Control)
            .within(limit);
        let response = self.transport.call(to, call).await?;
        let malformed = |error: WireError| {
            CallError::Remote(quorate_transport::Status::new(StatusCode::Failed, error.to_string()))
        };
        let theirs = Introduction::decode(&response).map_err(malformed)?;
        self.shared.lock().hear(to, theirs.clone());
        Ok(theirs)
    }

    /// Tells the engine with whom it may form a cluster, and returns why the node waits.
    fn conclude(&self, findings: &Findings, overview: &Overview, is_listening: bool) -> Option<Doubt> {
        let Board { own, foreign, is_leaving, .. } = &mut *self.shared.lock();
        // The leader can add only a node that knows its own address.
        let not_added = |member| match own.address.is_empty() {
            _ if *is_leaving => Doubt::Left,
            true => Doubt::NotListed,
            false => Doubt::NotAdded(member),
        };
        let (formation, doubt) = if overview.status.last.index > 0 {
            let stranger = findings.nodes().find(|(_, theirs)| !own.is_related(theirs));
            let is_out = overview.status.availability == Availability::NotMember;
            let doubt = stranger.map(|(node, _)| Doubt::ForeignCluster(node));
            let beside = Formation::Beside(foreign.keys().copied().collect());
            (beside, doubt.or(findings.member().filter(|_| is_out).map(not_added)))
        } else {
            match findings.initial_members(&self.seed, self.config.node, own) {
                Err(Doubt::NotAdded(member)) => (Formation::Never, Some(not_added(member))),
                Err(doubt) => {
                    // A name may list only the processes that are running.
                    let answered = BTreeSet::from_iter(findings.nodes().map(|(node, _)| node)).len();
                    if matches!(doubt, Doubt::ClusterMissing(_)) && 1 + answered >= self.seed.size {
                        self.send(SeedRequest::ClusterMissing(1 + answered));
                    }
                    (Formation::Wait, Some(doubt))
                }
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
}

fn view(members: &BTreeMap<NodeId, String>) -> u64 {
    let mut hash = Fingerprint::default();
    members.keys().for_each(|node| node.get().hash(&mut hash));
    hash.finish() | 1
}

/// After each this many searches with the same result, the pause grows by one interval.
const QUICK_SEARCHES: u32 = 10;
const PATIENCE_MAX: Duration = Duration::from_secs(24 * 60 * 60);
