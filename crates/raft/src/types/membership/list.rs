//! The member list that applications see, and the leader's report from which it is made.

use std::collections::BTreeMap;
use std::fmt;

use quorate_core::{NodeId, StoreId};

use super::{Configuration, Goal};

/// The member list, with each member's role and replication lag. `Display` prints one line per member.
///
/// ```
/// # use quorate_raft::state_machine::RestoreError;
/// # use quorate_raft::state_machine::Bytes;
/// # use quorate_raft::StateMachine;
/// # #[derive(Default)]
/// # struct Register(Bytes);
/// # impl StateMachine for Register {
/// #     type Command = Bytes;
/// #     type Response = Bytes;
/// #     fn apply(&mut self, batch: Vec<Bytes>) -> Vec<Bytes> {
/// #         batch.into_iter().map(|value| std::mem::replace(&mut self.0, value)).collect()
/// #     }
/// #     fn snapshot(&self) -> Bytes { self.0.clone() }
/// #     fn restore(&mut self, data: Bytes) -> Result<(), RestoreError> { self.0 = data; Ok(()) }
/// # }
/// # #[cfg(not(feature = "driver"))]
/// # fn main() {}
/// # #[cfg(feature = "driver")]
/// # #[tokio::main(flavor = "current_thread", start_paused = true)]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use quorate_raft::members::MemberRole;
/// use quorate_raft::{Config, NodeId};
/// # use quorate_raft::config::Draws;
/// # use quorate_raft::links::MemoryHub;
/// # use quorate_raft::storage::Memory;
/// # use quorate_raft::Node;
///
/// let config = Config::new(1).members([(1, "db1:7000")]);
/// # let links = std::sync::Arc::new(MemoryHub::new().links(1));
/// # let (storage, machine) = (Memory::new(1), Register::default());
/// # let node = Node::start_with(config, storage, machine, links, Draws::random()?).await?;
///
/// // `node` is a `Node` that runs with this config.
/// let members = node.members().await?;
/// assert_eq!(members.leader, Some(NodeId::new(1)));
/// assert_eq!(members.voters().count(), 1);
/// let member = members.get(1).expect("node 1 is a member");
/// assert_eq!((member.role, member.address.as_str()), (MemberRole::Voter, "db1:7000"));
/// # Ok(()) }
/// ```
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Members {
    /// The log index of the configuration, for [`Change::if_version`](super::Change::if_version). Zero
    /// before the cluster has formed.
    pub version: u64,
    /// The leader, if one is known.
    pub leader: Option<NodeId>,
    /// The members in order of ID.
    pub nodes: Vec<Member>,
    /// The cluster's [application version](crate::StateMachine::application_version).
    pub application_version: u32,
}

/// One member of the cluster.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Member {
    /// Its node ID.
    pub id: NodeId,
    /// Its recorded address, or empty.
    pub address: String,
    /// Whether it votes.
    pub role: MemberRole,
    /// How many committed entries it lacks. `None` if the leader has not heard from it within
    /// `election_timeout_max`, or if the list did not come from the leader.
    pub lag: Option<u64>,
    /// Whether it is waiting for a promotion, demotion or removal.
    pub changing: bool,
    /// The application version that it last reported to the leader. `None` if it has
    /// reported none, or if the list did not come from the leader.
    pub application_version: Option<u32>,
    /// Whether two running processes use its ID. The other fields describe the one that the leader reaches.
    pub duplicate: bool,
}

/// Whether a member votes.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
#[non_exhaustive]
pub enum MemberRole {
    /// Counts towards elections and commits.
    Voter,
    /// Replicates the log without voting. A voter on a replaced disk is a learner until it has caught up.
    #[doc(alias("non-voter", "standby"))]
    Learner,
}

impl Members {
    /// Looks a member up.
    pub fn get(&self, node: impl Into<NodeId>) -> Option<&Member> {
        let node = node.into();
        self.nodes.iter().find(|member| member.id == node)
    }

    /// The IDs of the voters, in order.
    pub fn voters(&self) -> impl Iterator<Item = NodeId> + '_ {
        self.nodes.iter().filter(|member| member.role == MemberRole::Voter).map(|member| member.id)
    }
}

impl fmt::Display for Members {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "version={}", self.version)?;
        let uses_versions = self.nodes.iter().any(|member| member.application_version > Some(0));
        for Member { id, address, role, lag, changing, duplicate, application_version } in &self.nodes {
            let lag = lag.map_or("unknown".to_owned(), |lag| lag.to_string());
            let leader = self.leader == Some(*id);
            write!(
                f,
                "\nid={id} role={role} leader={leader} lag={lag} changing={changing} address={address}"
            )?;
            if let (true, Some(version)) = (uses_versions, application_version) {
                write!(f, " application_version={version}")?;
            }
            if *duplicate {
                f.write_str(" duplicate=true")?;
            }
        }
        Ok(())
    }
}

impl fmt::Display for MemberRole {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Voter => "voter",
            Self::Learner => "learner",
        })
    }
}

/// A configuration with what the leader knows of each replica that it has heard from.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Report {
    pub(crate) configuration: Configuration,
    pub(crate) replicas: BTreeMap<NodeId, Replica>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Replica {
    pub(crate) store: StoreId,
    /// `None` if it is unreachable.
    pub(crate) lag: Option<u64>,
    /// Reachable, and close enough to vote or lead without delaying commits.
    pub(crate) caught_up: bool,
    pub(crate) application: Option<u32>,
}

impl Report {
    /// Whether the node is a voter and is not known to run on another store.
    fn is_voter(&self, node: NodeId) -> bool {
        let Some(bound) = self.configuration.voters.get(node) else { return false };
        let store = self.replicas.get(&node).map(|replica| replica.store).or(*bound);
        store.is_some_and(|store| self.configuration.is_full_voter(node, store))
    }

    pub(crate) fn is_healthy_voter(&self, node: NodeId) -> bool {
        self.is_voter(node) && self.replicas.get(&node).is_some_and(|replica| replica.lag.is_some())
    }

    pub(crate) fn members(&self, leader: Option<NodeId>) -> Members {
        let configuration = &self.configuration;
        let nodes = configuration.members.iter().map(|(&id, record)| {
            let votes = self.is_voter(id);
            let leaving = configuration.outgoing.contains(id) && !configuration.voters.contains(id);
            Member {
                id,
                address: record.address.clone(),
                role: if votes || leaving { MemberRole::Voter } else { MemberRole::Learner },
                lag: self.replicas.get(&id).and_then(|replica| replica.lag),
                changing: record.pending.is_some() || leaving || votes != (record.goal == Goal::Voter),
                application_version: self.replicas.get(&id).and_then(|replica| replica.application),
                duplicate: false,
            }
        });
        let application_version = configuration.application_version();
        Members { version: configuration.version, leader, nodes: nodes.collect(), application_version }
    }
}
