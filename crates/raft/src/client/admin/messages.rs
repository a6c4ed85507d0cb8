//! Administrative requests and their answers, in the self-describing encoding. Add fields with defaults, and
//! rename nothing.

#[cfg(test)]
mod frozen;

use bytes::Bytes;
use quorate_core::NodeId;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::client::protocol::{Code, Failure};
use crate::types::membership::{Change, Goal, Member, MemberRole, Members};
use crate::types::typed;

#[derive(Serialize, Deserialize)]
pub(in crate::client) enum AdminRequest {
    Members,
    Change(ChangeSteps),
    Transfer(u64),
    Snapshot,
    Health,
    /// Answered with the download's ID, and the term and index of the backup.
    StartBackup,
    /// Answered with raw bytes, which are empty at the end.
    BackupChunk {
        download: u64,
    },
    /// Answered with the reason against it, if there is one.
    ReserveStop {
        millis: u64,
    },
    CommitVersion(u32),
    /// For the member whose state is kept. Answered with the member list.
    KeepReplica,
    /// Answered as `StartBackup` is.
    StartBackupWithoutHistory,
}

impl AdminRequest {
    /// Whether it changes nothing and reveals no data.
    pub(in crate::client) fn is_question(&self) -> bool {
        matches!(self, Self::Members | Self::Health | Self::ReserveStop { millis: 0 })
    }
}

#[derive(Serialize, Deserialize)]
pub(in crate::client) struct ChangeSteps {
    voters: Vec<u64>,
    learners: Vec<u64>,
    removed: Vec<u64>,
    addresses: Vec<(u64, String)>,
    version: Option<u64>,
}

impl From<&Change> for ChangeSteps {
    fn from(change: &Change) -> Self {
        let with =
            |goal| change.goals().filter(|(_, its)| *its == goal).map(|(node, _)| node.get()).collect();
        Self {
            voters: with(Goal::Voter),
            learners: with(Goal::Learner),
            removed: with(Goal::Removed),
            addresses: change.addresses().map(|(node, address)| (node.get(), address.to_owned())).collect(),
            version: change.expected_version(),
        }
    }
}

impl From<ChangeSteps> for Change {
    fn from(steps: ChangeSteps) -> Self {
        let mut change = Self::new();
        for node in steps.voters {
            change = change.add_voter(node, "");
        }
        for node in steps.learners {
            change = change.add_learner(node, "");
        }
        for node in steps.removed {
            change = change.remove(node);
        }
        for (node, address) in steps.addresses {
            change = change.set_address(node, address);
        }
        if let Some(version) = steps.version {
            change = change.if_version(version);
        }
        change
    }
}

#[derive(Serialize, Deserialize)]
pub(in crate::client) struct MemberList {
    version: u64,
    leader: Option<u64>,
    application_version: u32,
    nodes: Vec<Listed>,
}

#[derive(Serialize, Deserialize)]
struct Listed {
    id: u64,
    address: String,
    is_voter: bool,
    lag: Option<u64>,
    changing: bool,
    application_version: Option<u32>,
    duplicate: bool,
}

impl MemberList {
    pub(in crate::client) fn addresses(self) -> impl Iterator<Item = (NodeId, String)> {
        self.nodes.into_iter().map(|node| (node.id.into(), node.address))
    }
}

impl From<Members> for MemberList {
    fn from(Members { version, leader, nodes, application_version }: Members) -> Self {
        let listed = |Member { id, address, role, lag, changing, application_version, duplicate }| {
            let is_voter = role == MemberRole::Voter;
            Listed { id: id.get(), address, is_voter, lag, changing, application_version, duplicate }
        };
        let leader = leader.map(NodeId::get);
        let nodes = nodes.into_iter().map(listed).collect();
        Self { version, leader, application_version, nodes }
    }
}

impl From<MemberList> for Members {
    fn from(MemberList { version, leader, application_version, nodes }: MemberList) -> Self {
        let member = |Listed { id, address, is_voter, lag, changing, application_version, duplicate }| {
            let role = if is_voter { MemberRole::Voter } else { MemberRole::Learner };
            Member { id: id.into(), address, role, lag, changing, application_version, duplicate }
        };
        let leader = leader.map(NodeId::new);
        let nodes = nodes.into_iter().map(member).collect();
        Self { version, leader, nodes, application_version }
    }
}

#[derive(Serialize, Deserialize)]
pub(in crate::client) struct Health {
    pub(in crate::client) problem: Option<String>,
    pub(in crate::client) is_leader: bool,
    pub(in crate::client) term: u64,
    pub(in crate::client) applied: u64,
    #[serde(default)]
    pub(in crate::client) fault_tolerance: Option<usize>,
    #[serde(default)]
    pub(in crate::client) dropped_fields: Vec<String>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(in crate::client) is_disputed: bool,
}

pub(in crate::client) fn encode(message: &impl Serialize) -> Result<Bytes, Failure> {
    typed::encode(message).map_err(|error| Code::Codec.because(error.0))
}

pub(in crate::client) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, Failure> {
    typed::decode(bytes).map_err(|error| Code::Codec.because(error.0))
}
