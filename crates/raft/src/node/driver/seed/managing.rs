//! The half of the task that keeps the addresses current and, on a leader, changes the members.

use std::collections::BTreeSet;

use quorate_core::NodeId;
use tokio::time::{sleep, timeout};

use super::leader::{self, Leader};
use super::{LEADER_SEARCH, SeedRequest, Task};
use crate::engine::event::RoleKind;
use crate::engine::{Event, Formation, Overview};
use crate::node::driver::Request;
use crate::types::error::{AdminError, Misconfiguration};
use crate::types::seed::Decision;

impl Task {
    /// Keeps the transport's addresses current and, on a leader, carries out one decision after another.
    pub(super) async fn manage_members(&self) -> Option<()> {
        let mut leader = Leader::default();
        let mut contacts = BTreeSet::new();
        let mut foreign = None;
        loop {
            let overview = self.overview().await?;
            self.update_contacts(&overview, &mut contacts);
            self.update_disagreements(&overview);
            if overview.status.last.index > 0 {
                self.update_foreign(&overview, &mut foreign);
            }
            if self.lead(&overview, &mut leader).await {
                continue;
            }
            if overview.status.role == RoleKind::Leader {
                let _ = timeout(self.seed.interval, self.shared.joiner.notified()).await;
            } else {
                sleep(self.seed.interval).await;
            }
        }
    }

    /// `contacts` are the nodes that the transport keeps connections to on this node's behalf.
    fn update_contacts(&self, overview: &Overview, contacts: &mut BTreeSet<NodeId>) {
        let state = &mut *self.shared.lock();
        let members = &overview.members;
        for (node, theirs) in
            state.recent(self.seed.interval).filter(|(_, theirs)| !theirs.address.is_empty())
        {
            // An address that the transport cannot use is reported when the leader tries to record it.
            let _ = self.transport.set_peer_address(node, &theirs.address);
        }
        contacts.extend(state.heard.keys());
        state
            .heard
            .retain(|node, heard| members.contains(node) || heard.at.elapsed() <= 10 * self.seed.interval);
        let current = BTreeSet::from_iter(members.iter().chain(state.heard.keys()).copied());
        for node in contacts.difference(&current) {
            self.transport.suspend_peer(*node);
        }
        *contacts = current;
    }

    /// Reports the nodes of other clusters, and lets the engine contact them. `told` is what it was last
    /// given.
    fn update_foreign(&self, overview: &Overview, told: &mut Option<BTreeSet<NodeId>>) {
        let foreign = &mut self.shared.lock().foreign;
        foreign.retain(|_, heard| heard.at.elapsed() <= 2 * LEADER_SEARCH * self.seed.interval);
        for (peer, heard) in foreign.iter().filter(|(node, _)| told.iter().all(|told| !told.contains(node))) {
            if !overview.members.contains(peer)
                && self.transport.set_peer_address(*peer, &heard.introduction.address).is_ok()
            {
                self.transport.suspend_peer(*peer);
            }
            self.send(SeedRequest::Emit(Event::Misconfigured(Misconfiguration::ForeignCluster {
                peer: *peer,
            })));
        }
        let current = BTreeSet::from_iter(foreign.keys().copied());
        if told.replace(current.clone()).as_ref() != Some(&current) {
            self.send(SeedRequest::Form(Formation::Beside(current)));
        }
    }

    /// Returns whether a change was made.
    async fn lead(&self, overview: &Overview, leader: &mut Leader) -> bool {
        let Overview { status, report, .. } = overview;
        self.shared.lock().settled.clear();
        let (RoleKind::Leader, Some(report)) = (status.role, report) else { return false };
        if leader.term != status.term {
            *leader = Leader::new(status.term);
        }
        leader.observe(report, overview, self.seed.autopilot.unwrap_or_default().stable_after);
        let step = leader.decide(status.node, &self.seed, report, &mut self.shared.lock());
        let Some((action, reason)) = step else { return false };
        // Joint consensus allows one change at a time.
        if report.configuration.is_joint() {
            return false;
        }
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
}
