//! Finds the processes behind a seed, and decides whether they may form a new cluster. Raft and the quorum
//! store share it. It is not part of the public API.
//!
//! Each listed process must answer and be empty. The caller must then make sure that all of them have found
//! the same members, because a name can gain addresses between two searches.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_core::NodeId;
pub use quorate_core::internal::seed::ADDRESSES_MAX;
pub use quorate_core::seed::{Autopilot, Seed};
use quorate_transport::Transport;
use quorate_transport::error::{AddressError, Refusal};
use tokio::time::Instant;

/// What a process says about itself.
pub trait Introduction {
    /// How many processes it expects in a new cluster.
    fn size(&self) -> usize;
    /// Its address. Empty until it knows that.
    fn address(&self) -> &str;
    /// Whether it knows that a cluster has existed.
    fn has_seen_cluster(&self) -> bool;
}

/// What is at one address.
#[derive(Clone, Debug)]
pub enum Answer<I> {
    /// This process.
    Itself,
    /// Another process.
    Node(NodeId, I),
    /// Nothing has answered, for this reason.
    Silent(String),
}

/// Why no cluster may form yet.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Obstacle {
    /// A name has no answer, for this reason.
    Unresolved(String),
    /// An address has not answered, for the reason that follows it.
    Unreachable(String, String),
    /// This node has seen a cluster.
    ClusterMissing(NodeId),
    /// This process may not form a cluster without `init`.
    BootstrapOff,
    /// No listed address leads to this process.
    NotListed,
    /// A resolver may have cut the list.
    TooMany,
    /// This node expects a cluster of this other size.
    OtherSize(NodeId, usize),
    /// Only this many processes have answered.
    TooFew(usize),
    /// This node is not ready to form the same cluster.
    OtherView(NodeId),
}

/// The addresses that the seed has had recently, each with the time at which it was last listed, and whether
/// its name had addresses of both IP versions then.
#[derive(Debug, Default)]
pub struct Listed(BTreeMap<String, (Instant, bool)>);

impl Listed {
    /// Resolves the names, and meets the process at each address that they have had within `stale_max`.
    pub async fn search<I, F: Future<Output = Answer<I>>>(
        &mut self,
        transport: &dyn Transport,
        names: &[String],
        stale_max: Duration,
        meet: impl Fn(String) -> F,
    ) -> Findings<I> {
        let mut addresses = Vec::new();
        let mut unresolved = None;
        let mut local_names = BTreeMap::new();
        let resolved = join_all(names.iter().map(|name| transport.resolve_seed(name))).await;
        for (name, answer) in names.iter().zip(resolved) {
            let answer = answer.map_err(|error| unresolved = Some(error.to_string())).unwrap_or_default();
            if answer.iter().all(|address| is_loopback(address)) {
                local_names.extend(answer.iter().map(|address| (address.clone(), name.clone())));
            }
            let has_both = BTreeSet::from_iter(answer.iter().filter_map(|it| is_ipv4(it))).len() == 2;
            addresses.extend(answer.into_iter().map(|address| (address, has_both)));
        }
        self.update(addresses, unresolved.is_none(), stale_max);
        let answers = join_all(self.0.keys().cloned().map(meet)).await;
        let dual_stack =
            self.0.iter().filter(|(_, (_, has_both))| *has_both).map(|(it, _)| it.clone()).collect();
        Findings {
            unresolved,
            answers: self.0.keys().cloned().zip(answers).collect(),
            dual_stack,
            local_names,
        }
    }

    /// Adds the addresses of a lookup. Only a complete one can show that an address is gone.
    fn update(&mut self, addresses: Vec<(String, bool)>, is_complete: bool, stale_max: Duration) {
        let now = Instant::now();
        self.0.extend(
            addresses.into_iter().take(LISTED_MAX).map(|(address, has_both)| (address, (now, has_both))),
        );
        let age_max = if self.0.len() > 2 * LISTED_MAX { Duration::ZERO } else { stale_max };
        if is_complete || age_max.is_zero() {
            self.0.retain(|_, (listed, _)| now - *listed <= age_max);
        }
    }
}

/// A seed cannot work, because the transport cannot dial.
#[derive(Debug, thiserror::Error)]
#[error("a seed needs `Transport::dial`, which the transport lacks; implement it, or `wrapped` in a wrapper")]
pub struct MissingDial;

/// Checks that a transport can contact a seed.
///
/// # Errors
///
/// If it does not implement `dial`.
pub fn require_dial(transport: &dyn Transport) -> Result<(), MissingDial> {
    if transport.can_dial() { Ok(()) } else { Err(MissingDial) }
}

/// Connects to an address, and has `introduce` ask the node there.
///
/// Some networks refuse to connect a node to itself. So the address that this node advertises is its own,
/// unless another process answers there.
pub async fn meet<I, E: ToString, F: Future<Output = Result<I, E>>>(
    transport: &dyn Transport,
    address: &str,
    introduce: impl FnOnce(NodeId) -> F,
) -> Answer<I> {
    match transport.dial(address).await {
        Ok(node) if node == transport.local().node => Answer::Itself,
        Ok(node) => match introduce(node).await {
            Ok(theirs) => Answer::Node(node, theirs),
            Err(error) => Answer::Silent(error.to_string()),
        },
        Err(AddressError::Refused { refusal: Refusal::Itself, .. }) => Answer::Itself,
        Err(AddressError::Unreachable { .. } | AddressError::Invalid { .. })
            if transport.advertised_address().as_deref() == Some(address) =>
        {
            Answer::Itself
        }
        Err(error) => Answer::Silent(error.to_string()),
    }
}

/// The result of one search.
#[derive(Debug)]
pub struct Findings<I> {
    unresolved: Option<String>,
    answers: BTreeMap<String, Answer<I>>,
    /// The addresses of names that have both IP versions.
    dual_stack: BTreeSet<String>,
    /// The name of each address whose name has only loopback addresses on this host.
    local_names: BTreeMap<String, String>,
}

impl<I> Findings<I> {
    /// The other processes that have answered.
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, &I)> {
        self.answers.values().filter_map(|answer| match answer {
            Answer::Node(node, introduction) => Some((*node, introduction)),
            _ => None,
        })
    }

    /// The first listed address that leads to this process, and preferably one that does so from other hosts
    /// too.
    ///
    /// A host's own name often resolves to a loopback address on that host only. The result is then the name.
    pub fn own_address(&self) -> Option<&String> {
        let own = self.answers.iter().filter(|(_, answer)| matches!(answer, Answer::Itself));
        let address = own.map(|(address, _)| address).min_by_key(|address| is_loopback(address))?;
        let has_other_hosts = self.answers.keys().any(|listed| !is_loopback(listed));
        let is_host_name = has_other_hosts || address.starts_with(DEBIAN_HOST_ADDRESS);
        self.local_names.get(address).filter(|_| is_host_name).or(Some(address))
    }

    /// A name or an address that has not answered.
    pub fn missing_answer(&self) -> Option<Obstacle> {
        self.unresolved.clone().map(Obstacle::Unresolved).or_else(|| self.unreachable())
    }

    /// The nodes and addresses with which the empty node `id` may form a cluster.
    pub fn initial_members(
        &self,
        id: NodeId,
        own: &I,
        may_bootstrap: bool,
    ) -> Result<BTreeMap<NodeId, String>, Obstacle>
    where
        I: Introduction,
    {
        if let Some(obstacle) = self.missing_answer() {
            return Err(obstacle);
        }
        let all = || self.nodes().chain([(id, own)]);
        let members = BTreeMap::from_iter(all().map(|(node, it)| (node, it.address().to_owned())));
        let other_size = self.nodes().find(|(_, theirs)| theirs.size() != own.size());
        let unlisted = self.nodes().find(|(_, theirs)| theirs.address().is_empty());
        Err(if let Some((node, _)) = all().find(|(_, it)| it.has_seen_cluster()) {
            Obstacle::ClusterMissing(node)
        } else if !may_bootstrap {
            Obstacle::BootstrapOff
        } else if self.own_address().is_none() {
            Obstacle::NotListed
        } else if self.answers.len() > ADDRESSES_MAX {
            Obstacle::TooMany
        } else if let Some((node, theirs)) = other_size {
            Obstacle::OtherSize(node, theirs.size())
        } else if members.len() < own.size() {
            Obstacle::TooFew(members.len())
        } else if let Some((node, _)) = unlisted {
            Obstacle::OtherView(node)
        } else {
            return Ok(members);
        })
    }

    /// A process that listens on one IP version only takes the same of the others, whose names may have both.
    fn unreachable(&self) -> Option<Obstacle> {
        let is_used = |family: bool| {
            let mut answered = self.answers.iter().filter(|(_, answer)| !matches!(answer, Answer::Silent(_)));
            answered.clone().next().is_none()
                || answered.any(|(address, _)| is_ipv4(address) != Some(!family))
        };
        self.answers.iter().find_map(|(address, answer)| match answer {
            Answer::Silent(cause)
                if !self.dual_stack.contains(address) || is_ipv4(address).is_none_or(is_used) =>
            {
                Some(Obstacle::Unreachable(address.clone(), cause.clone()))
            }
            _ => None,
        })
    }
}

/// Whether an address is an IP address that leads each host to itself.
pub fn is_loopback(address: &str) -> bool {
    address.parse().is_ok_and(|address: SocketAddr| address.ip().is_loopback())
}

fn is_ipv4(address: &str) -> Option<bool> {
    address.parse().ok().map(|address: SocketAddr| address.is_ipv4())
}

/// The most addresses that one lookup adds.
const LISTED_MAX: usize = 128;
/// What Debian's `/etc/hosts` gives the host's own name.
const DEBIAN_HOST_ADDRESS: &str = "127.0.1.1:";
