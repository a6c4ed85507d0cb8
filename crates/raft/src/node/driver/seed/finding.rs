//! The half of the task that finds a cluster or forms one, and then reports to its leader.
//!
//! Two clusters cannot form from one seed:
//!
//! 1. The first election needs the vote of each listed process, and a process votes only for a candidate with
//!    the same list.
//! 2. Each list includes its own node, and the seed only gains addresses. So any two first elections share a
//!    voter.
//! 3. That voter's later list still has the winner of the earlier election, which refuses to vote in the
//!    later one.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{Hash, Hasher};
use std::time::Duration;

use futures_util::future::join;
use quorate_core::wire::Error as WireError;
use quorate_core::{Fingerprint, NodeId};
use quorate_driver::seed::{self, Answer, Findings, Listed, Obstacle};
use quorate_transport::{CallError, Lane, Message, StatusCode};
use tokio::time::Instant;

use super::introduction::Introduction;
use super::{LEADER_SEARCH, SeedRequest, SeedState, Task};
use crate::engine::event::RoleKind;
use crate::engine::status::Availability;
use crate::engine::{Event, Formation, Overview, Status};
use crate::node::links::RAFT_PROTOCOL;
use crate::types::seed::WaitReason;

impl Task {
    /// Reports to the leader, and searches behind the seed while that fails or the node is not ready.
    pub(super) async fn find_leader(&self, first: &Overview) -> Option<()> {
        // A node that may have voted has forgotten the addresses that it knew then.
        let stale_for = if first.status.term > 0 { self.seed.stale_max } else { Duration::ZERO };
        let started = Instant::now();
        self.shared.lock().was_voter = first.status.voter;
        let mut listed = Listed::default();
        let mut searches = 0;
        let mut searched = Instant::now();
        // The nodes that the latest search has found behind the seed.
        let mut found = Vec::new();
        loop {
            let began = Instant::now();
            // `init` has asked each process and member, which is more than listening would show.
            let wait =
                if self.enrolment.is_permitted() { Duration::ZERO } else { self.config.bootstrap_wait };
            let listens_until = started + stale_for.max(wait).min(LISTEN_MAX);
            let Overview { status, address, members, .. } = self.overview().await?;
            let is_ready = status.is_caught_up();
            let has_reported = self.report_to_leader(&status).await;
            if has_reported && is_ready && !self.shared.lock().own.address.is_empty() {
                searches = 0;
                self.report(None);
                // Only a search shows another cluster that also has a leader.
                let is_due = searched.elapsed() >= LEADER_SEARCH * self.seed.interval;
                if status.role == RoleKind::Leader && (is_due || !self.lists_member(&found, &members)) {
                    found = self.listed_nodes(&self.search(&mut listed).await);
                    searched = Instant::now();
                }
            } else {
                let findings = self.search_and_find_own_address(&mut listed, address).await;
                found = self.listed_nodes(&findings);
                let doubt = self.conclude(&findings, &self.overview().await?, Instant::now() < listens_until);
                self.enrolment.note_search(doubt.as_ref().map(WaitReason::to_string).unwrap_or_default());
                searches = if self.report(doubt) { 1 } else { searches + 1 };
            }
            let is_urgent = members.contains(&self.config.node) && !self.lists_member(&found, &members);
            let intervals = if is_urgent { 1 } else { (searches / QUICK_SEARCHES).clamp(1, 5) };
            let mut next_search = Instant::now() + self.seed.interval * intervals;
            // An empty node may form the cluster as soon as it has listened for long enough, but only after
            // another search.
            if status.last.index == 0 && began < listens_until {
                next_search = next_search.min(listens_until);
            }
            self.enrolment.sleep_until(next_search).await;
        }
    }

    fn listed_nodes(&self, findings: &Findings<Introduction>) -> Vec<NodeId> {
        findings
            .nodes()
            .map(|(node, _)| node)
            .chain(findings.own_address().map(|_| self.config.node))
            .collect()
    }

    /// Whether a new process would find a running member behind the seed. Otherwise a member must find that
    /// process, before it forms a second cluster.
    fn lists_member(&self, listed: &[NodeId], members: &BTreeSet<NodeId>) -> bool {
        let state = self.shared.lock();
        let running = state.recent(self.seed.interval).filter(|(_, theirs)| theirs.instance.is_some());
        let mut running = running.map(|(node, _)| node).chain([self.config.node]);
        running.any(|node| listed.contains(&node) && members.contains(&node))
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
        let mut state = self.shared.lock();
        state.is_settled |= is_settled && status.is_caught_up();
        state.has_unseeded_leader = is_unseeded;
        self.report_pending(&mut state, status);
        true
    }

    async fn search_and_find_own_address(
        &self,
        listed: &mut Listed,
        recorded: Option<String>,
    ) -> Findings<Introduction> {
        // A loopback address leads to this process on any host, so the seed's address for it comes first.
        if recorded.as_deref().is_some_and(seed::is_loopback) {
            let findings = self.search(listed).await;
            self.try_recorded_address(recorded).await;
            return findings;
        }
        join(self.search(listed), self.try_recorded_address(recorded)).await.0
    }

    /// A member that the seed does not list may still be where it was.
    async fn try_recorded_address(&self, recorded: Option<String>) {
        let Some(address) = recorded else { return };
        if !self.shared.lock().own.address.is_empty() {
            return;
        }
        if let Answer::Itself = self.probe(address.clone()).await {
            let state = &mut *self.shared.lock();
            state.own.address = address;
            state.has_moved = false;
        }
    }

    /// Resolves the seed, and probes each of its addresses.
    async fn search(&self, listed: &mut Listed) -> Findings<Introduction> {
        let names = &self.seed.addresses;
        let stale_max = self.seed.stale_max;
        self.shared.lock().without_group.clear();
        let findings = listed.search(&*self.transport, names, stale_max, |address| self.probe(address)).await;
        let leader = {
            let own = &mut self.shared.lock().own;
            // A transport that listens on all interfaces advertises no address.
            if own.address.is_empty() {
                own.address = findings.own_address().cloned().unwrap_or_default();
            }
            findings
                .nodes()
                .filter(|(_, theirs)| own.is_related(theirs))
                .find_map(|(_, theirs)| theirs.leader.clone())
        };
        // The seed may not list the leader yet.
        if let Some((leader, address)) = leader {
            if leader != self.config.node && findings.nodes().all(|(node, _)| node != leader) {
                self.probe(address).await;
            }
        }
        findings
    }

    /// Dials an address, and exchanges introductions with the node that answers.
    async fn probe(&self, address: String) -> Answer<Introduction> {
        let address = &address;
        let introduce = |node| async move {
            let answer = self.introduce(node).await;
            if matches!(&answer, Err(CallError::Remote(status)) if status.code() == StatusCode::Unsupported) {
                self.shared.lock().without_group.insert(address.clone());
            }
            if !self.shared.lock().heard.contains_key(&node) {
                self.transport.suspend_peer(node);
            }
            answer
        };
        seed::meet(&*self.transport, address, introduce).await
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
    fn conclude(
        &self,
        findings: &Findings<Introduction>,
        overview: &Overview,
        is_listening: bool,
    ) -> Option<WaitReason> {
        let state = &mut *self.shared.lock();
        let caller = state.recent(self.seed.interval).find(|(_, theirs)| theirs.instance.is_some());
        let caller = caller.map(|(node, _)| node);
        // A member that is ready has a leader, even if it does not know that leader's address.
        let is_led = |theirs: &Introduction| {
            theirs.instance.is_some() && (theirs.leader.is_some() || !theirs.wants_to_join)
        };
        let has_leader = overview.status.leader.is_some()
            || findings.nodes().any(|(_, theirs)| is_led(theirs))
            || state.recent(self.seed.interval).any(|(_, theirs)| theirs.failure.is_none() && is_led(theirs));
        let SeedState { own, foreign, is_leaving, without_group, was_voter, .. } = state;
        // The leader can add only a node that knows its own address.
        let not_added = |member| match own.address.is_empty() {
            _ if *is_leaving => WaitReason::Left,
            true => WaitReason::NotListed,
            false if has_leader => WaitReason::NotAdded(member),
            false => WaitReason::NoLeader(member),
        };
        let member = findings.nodes().find(|(_, theirs)| theirs.instance.is_some()).map(|(node, _)| node);
        let (formation, doubt) = if overview.status.last.index > 0 {
            let foreign_node = findings.nodes().find(|(_, theirs)| !own.is_related(theirs));
            let is_out = overview.status.availability == Availability::NotMember;
            let doubt = foreign_node.map(|(node, _)| WaitReason::ForeignCluster(node));
            let unadded = if is_out { member.map(not_added) } else { None };
            (Formation::Beside(foreign.keys().copied().collect()), doubt.or(unadded))
        } else if let Some(member) = member.or(caller) {
            // A cluster exists, so this empty node must not form another.
            self.enrolment.note_cluster();
            (Formation::Never, Some(not_added(member)))
        } else {
            match findings.initial_members(self.config.node, own, self.enrolment.may_bootstrap()) {
                Err(Obstacle::Unreachable(address, _)) if without_group.contains(&address) => {
                    (Formation::Wait, Some(WaitReason::NotStarted(address)))
                }
                Err(obstacle) => {
                    let doubt = doubt(obstacle, self.seed.size);
                    // A name may list only the processes that are running.
                    let answered = BTreeSet::from_iter(findings.nodes().map(|(node, _)| node)).len();
                    if matches!(doubt, WaitReason::ClusterMissing(_)) && 1 + answered >= self.seed.size {
                        self.send(SeedRequest::ClusterMissing(1 + answered));
                    }
                    (Formation::Wait, Some(doubt))
                }
                Ok(_) if is_listening => (Formation::Wait, Some(WaitReason::Listening)),
                Ok(members) => {
                    let other = findings.nodes().find(|(_, theirs)| theirs.view != view(&members));
                    (Formation::With(members), other.map(|(node, _)| WaitReason::OtherView(node)))
                }
            }
        };
        // An initial member needs no decision of the autopilot to keep the vote that it starts with.
        *was_voter |= matches!(formation, Formation::With(_));
        own.view = if let Formation::With(members) = &formation { view(members) } else { 0 };
        self.send(SeedRequest::Form(formation));
        doubt
    }

    /// Returns whether the doubt has changed.
    fn report(&self, doubt: Option<WaitReason>) -> bool {
        let is_new = std::mem::replace(&mut self.shared.lock().doubt, doubt.clone()) != doubt;
        if let (true, Some(doubt)) = (is_new, doubt) {
            self.send(SeedRequest::Emit(Event::Waiting(doubt)));
        }
        is_new
    }
}

fn doubt(obstacle: Obstacle, size: usize) -> WaitReason {
    match obstacle {
        Obstacle::Unresolved(cause) => WaitReason::Unresolved(cause),
        Obstacle::Unreachable(address, cause) => WaitReason::Unreachable { address, cause },
        Obstacle::ClusterMissing(node) => WaitReason::ClusterMissing(node),
        Obstacle::BootstrapOff => WaitReason::BootstrapOff,
        Obstacle::NotListed => WaitReason::NotListed,
        Obstacle::TooMany => WaitReason::TooMany,
        Obstacle::OtherSize(node, size) => WaitReason::OtherSize { node, size },
        Obstacle::TooFew(found) => WaitReason::TooFew { found, size },
        Obstacle::OtherView(node) => WaitReason::OtherView(node),
    }
}

/// A hash of the initial members' IDs. It is never zero, which stands for no list.
fn view(members: &BTreeMap<NodeId, String>) -> u64 {
    let mut hash = Fingerprint::default();
    for node in members.keys() {
        node.get().hash(&mut hash);
    }
    hash.finish() | 1
}

/// The pause between searches grows by one interval whenever this many have had the same result.
const QUICK_SEARCHES: u32 = 10;
const LISTEN_MAX: Duration = Duration::from_secs(24 * 60 * 60);
