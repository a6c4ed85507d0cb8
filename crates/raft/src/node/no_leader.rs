//! Explains why a node knows no leader. It states what the node has observed, and gives a remedy only for a
//! known cause.

use std::sync::{Arc, Mutex, PoisonError};

use quorate_core::{NodeId, Time};

use super::driver::seed::Seeding;
use super::links::Links;
use crate::engine::Engine;
use crate::types::error::Misconfiguration;

#[derive(Clone, Default)]
pub(super) enum NoLeader {
    #[default]
    Electing,
    Misconfigured(Misconfiguration),
    /// This peer has a leader.
    Unheard(NodeId),
    NoMajority {
        voters: usize,
        silent: Vec<SilentVoter>,
    },
}

#[derive(Clone)]
pub(super) struct SilentVoter {
    node: NodeId,
    address: String,
    /// What the transport reports, such as a refused connection or a wrong secret.
    error: Option<String>,
}

/// Keeps a [`NoLeader`] current, on the engine's task.
pub(super) struct NoLeaderProbe {
    published: Arc<Mutex<NoLeader>>,
    since: Option<Time>,
}

impl NoLeader {
    pub(super) fn describe(&self, own: NodeId, seeding: Option<&Seeding>) -> String {
        let cause = match self {
            Self::Electing => "a majority of the voters has yet to elect one".to_owned(),
            Self::Misconfigured(Misconfiguration::DuplicateNode { node }) if *node == own => {
                DISPLACED.to_owned()
            }
            Self::Misconfigured(problem) => problem.to_string(),
            Self::Unheard(peer) => {
                format!(
                    "node {peer} has one with a majority, but this node does not hear it; check their connection"
                )
            }
            Self::NoMajority { voters, silent } => no_majority(*voters, silent, seeding),
        };
        format!("no leader is known: {cause}")
    }
}

impl SilentVoter {
    fn is_replaced(&self, empty_peers: &[String]) -> bool {
        !self.address.is_empty() && empty_peers.contains(&self.address)
    }

    fn describe(&self, seeding: Option<&Seeding>, empty_peers: &[String]) -> String {
        let Self { node, address, error } = self;
        let name =
            if address.is_empty() { format!("node {node}") } else { format!("node {node} at {address}") };
        if self.is_replaced(empty_peers) {
            return format!("{name} was replaced by an empty node");
        }
        match (seeding.and_then(|seeding| seeding.failure_of(*node)), error) {
            (Some(failure), _) => format!("{name} has stopped, because {failure}"),
            (None, Some(error)) => format!("{name} does not answer ({error})"),
            (None, None) => format!("{name} does not answer"),
        }
    }
}

impl NoLeaderProbe {
    pub(super) fn new(published: Arc<Mutex<NoLeader>>) -> Self {
        Self { published, since: None }
    }

    pub(super) fn update(&mut self, engine: &Engine, links: &dyn Links, now: Time) {
        let cause = if engine.status().leader.is_some() {
            if self.since.take().is_none() {
                return;
            }
            NoLeader::Electing
        } else {
            // Until a round of hellos has been answered, each peer looks silent.
            let has_greeted =
                now.since(*self.since.get_or_insert(now)) >= engine.config().election_timeout_max;
            match engine.leader_obstacle() {
                Some(problem) => NoLeader::Misconfigured(problem),
                None if has_greeted => cause_among_peers(engine, links),
                None => NoLeader::Electing,
            }
        };
        *self.published.lock().unwrap_or_else(PoisonError::into_inner) = cause;
    }
}

fn cause_among_peers(engine: &Engine, links: &dyn Links) -> NoLeader {
    if let Some(peer) = engine.peer_with_leader() {
        return NoLeader::Unheard(peer);
    }
    let Some(silence) = engine.silent_majority() else { return NoLeader::Electing };
    let links = links.transport_links();
    let voter = |node| SilentVoter {
        node,
        address: engine.peer_address(node).to_owned(),
        error: links.as_ref().and_then(|links| links.transport().last_error(node)),
    };
    NoLeader::NoMajority { voters: silence.voters, silent: silence.silent.into_iter().map(voter).collect() }
}

fn no_majority(voters: usize, silent: &[SilentVoter], seeding: Option<&Seeding>) -> String {
    let mut parts = vec![format!("a majority of the {voters} voters is missing")];
    let empty_peers = seeding.map(Seeding::empty_peers).unwrap_or_default();
    parts.extend(silent.iter().map(|voter| voter.describe(seeding, &empty_peers)));
    // A voter that is only silent may be rebooting, or serving beyond a partition. A recovery would then lose
    // its writes.
    let replaced = silent.iter().filter(|voter| voter.is_replaced(&empty_peers)).count();
    if 2 * replaced >= voters {
        parts.push(REPLACED.to_owned());
    } else if !empty_peers.is_empty() {
        parts.push(WAITING.to_owned());
    }
    parts.join("; ")
}

const DISPLACED: &str = "a newer process has this node's ID, as after a start on a copy of its directory, and the peers talk only to \
                         that process; stop the one that was started by mistake";
const WAITING: &str = "empty nodes wait to join, which needs a majority; start the missing voters with their directories, or repair \
                       the network; if their disks are gone, the runbook covers a lost majority";
const REPLACED: &str = "empty nodes wait to join, which needs a majority; start the missing voters with their directories, or if \
                        those are lost, use `quorate-admin recover` or restore a backup";
