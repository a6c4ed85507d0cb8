//! Decides from the answers behind a seed whether a new cluster may form, and with which nodes.
//!
//! Each listed process must answer and be empty. The engine's first election then needs the vote of each, which it
//! gives only to a candidate with the same list. Two elections share a voter, because each list has its own node and
//! the name only gains addresses. That voter's later list still has the first winner, which refuses its vote.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use quorate_core::NodeId;
use tokio::time::Instant;

use super::introduction::Introduction;
use crate::seed::{ADDRESSES_MAX, Doubt, Seed};

/// What is at one address.
#[derive(Clone, Debug)]
pub(super) enum Answer {
    Itself,
    Node(NodeId, Introduction),
    Silent(String),
}

/// The addresses that the seed has had recently, each with the time at which it was last listed.
#[derive(Default)]
pub(super) struct Listed(BTreeMap<String, Instant>);

impl Listed {
    /// Adds the addresses of a lookup. Only a complete one can show that an address is gone.
    pub(super) fn update(&mut self, addresses: Vec<String>, is_complete: bool, stale_max: Duration) {
        let now = Instant::now();
        self.0.extend(addresses.into_iter().take(LISTED_MAX).map(|address| (address, now)));
        let age_max = if self.0.len() > 2 * LISTED_MAX { Duration::ZERO } else { stale_max };
        if is_complete || age_max.is_zero() {
            self.0.retain(|_, listed| now - *listed <= age_max);
        }
    }

    pub(super) fn addresses(&self) -> impl Iterator<Item = &String> {
        self.0.keys()
    }
}

/// The result of one search.
pub(super) struct Findings {
    pub(super) unresolved: Option<String>,
    pub(super) answers: BTreeMap<String, Answer>,
}

impl Findings {
    pub(super) fn nodes(&self) -> impl Iterator<Item = (NodeId, &Introduction)> {
        self.answers.values().filter_map(|answer| match answer {
            Answer::Node(node, introduction) => Some((*node, introduction)),
            _ => None,
        })
    }

    /// The listed addresses that lead to this process.
    pub(super) fn own_addresses(&self) -> impl Iterator<Item = &String> {
        self.answers.iter().filter(|(_, answer)| matches!(answer, Answer::Itself)).map(|(address, _)| address)
    }

    /// A node that has a cluster's log.
    pub(super) fn member(&self) -> Option<NodeId> {
        self.nodes().find(|(_, theirs)| theirs.instance.is_some()).map(|(node, _)| node)
    }

    /// The nodes and addresses with which the empty node `id` may form a cluster.
    pub(super) fn initial_members(
        &self,
        seed: &Seed,
        id: NodeId,
        own: &Introduction,
    ) -> Result<BTreeMap<NodeId, String>, Doubt> {
        if let Some(member) = self.member() {
            return Err(Doubt::NotAdded(member));
        }
        if let Some(doubt) = self.unresolved.clone().map(Doubt::Unresolved).or_else(|| self.unreachable()) {
            return Err(doubt);
        }
        let all = || self.nodes().chain([(id, own)]);
        let members = BTreeMap::from_iter(all().map(|(node, it)| (node, it.address.clone())));
        let other_size = self.nodes().find(|(_, theirs)| theirs.size != own.size);
        let unlisted = self.nodes().find(|(_, theirs)| theirs.address.is_empty());
        Err(if let Some((node, _)) = all().find(|(_, it)| it.has_seen_cluster) {
            Doubt::ClusterMissing(node)
        } else if !seed.may_bootstrap {
            Doubt::BootstrapOff
        } else if self.own_addresses().next().is_none() {
            Doubt::NotListed
        } else if self.answers.len() > ADDRESSES_MAX {
            Doubt::TooMany
        } else if let Some((node, theirs)) = other_size {
            Doubt::OtherSize { node, size: theirs.size.into() }
        } else if members.len() < seed.size {
            Doubt::TooFew { found: members.len(), size: seed.size }
        } else if let Some((node, _)) = unlisted {
            Doubt::OtherView(node)
        } else {
            return Ok(members);
        })
    }

    /// A process that listens on one IP version only takes the same of the others, whose names may have both.
    fn unreachable(&self) -> Option<Doubt> {
        let is_ipv4 = |address: &str| address.parse().ok().map(|address: SocketAddr| address.is_ipv4());
        let is_used = |family: bool| {
            let mut answered = self.answers.iter().filter(|(_, answer)| !matches!(answer, Answer::Silent(_)));
            answered.clone().next().is_none()
                || answered.any(|(address, _)| is_ipv4(address) != Some(!family))
        };
        self.answers.iter().find_map(|(address, answer)| match answer {
            Answer::Silent(cause) if is_ipv4(address).is_none_or(is_used) => {
                Some(Doubt::Unreachable { address: address.clone(), cause: cause.clone() })
            }
            _ => None,
        })
    }
}

/// The most addresses that one lookup adds.
const LISTED_MAX: usize = 128;
