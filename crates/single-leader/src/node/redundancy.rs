//! The nodes that writes and fresh reads need.

use std::collections::BTreeSet;
use std::time::Duration;

use quorate_core::{NodeId, Time};
use quorate_storage::internal::driver::stop_checks::Redundancy;

use super::Node;

impl Redundancy for Node {
    fn peers(&self) -> Vec<NodeId> {
        self.cx.peers()
    }

    fn catch_up_max(&self) -> Duration {
        self.cx.config.backoff(1)
    }

    fn epoch(&self) -> [u64; 2] {
        [self.cx.state.epoch.number, self.cx.state.epoch.store.get() as u64]
    }

    fn is_current(&self, _: NodeId, since: Time) -> bool {
        self.cx.is_leader() || self.puller.fresh().is_some_and(|fresh| fresh.time > since)
    }

    fn spare(&self, working: &BTreeSet<NodeId>) -> Result<usize, String> {
        // During a rolling change, the leader's settings differ from this node's.
        let config = &self.cx.config;
        let settings = &self.cx.group.settings;
        let others = settings.members.len().saturating_sub(1);
        let working = working & &settings.members;
        let needed = match settings.acknowledge.replicas(others) {
            0 => usize::from(config.exposed_max < u64::MAX),
            // A fresh read needs the followers that confirm the leadership.
            replicas => replicas.max(others.saturating_sub(replicas)),
        };
        match self.cx.state.leader {
            Some(leader) if working.contains(&leader) => {
                (working.len() - 1).checked_sub(needed).ok_or_else(|| {
                    format!("too few followers would remain: writes and fresh reads need {needed}")
                })
            }
            _ if self.cx.is_leader() => Err("this node is the leader; promote another first".to_owned()),
            _ => Err("the group has no working leader, and a promotion may need this node".to_owned()),
        }
    }
}
