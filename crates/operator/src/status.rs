//! The status of a whole cluster. Its JSON form is public, and `crates/quorate/docs/status.md` describes each
//! field.
//!
//! Node IDs are text, because many JSON readers round large integers.

use serde::{Deserialize, Serialize};

use crate::report::{JobResult, Work};

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ClusterStatus {
    pub cluster: String,
    pub state: State,
    pub verdict: String,
    pub fault_tolerance: usize,
    /// The services that have only that tolerance, if another has more. The previous release does not send it.
    #[serde(default)]
    pub limiting_services: Vec<String>,
    pub next_step: Option<String>,
    /// The most important comes first.
    pub findings: Vec<Finding>,
    pub nodes: Vec<NodeStatus>,
    pub services: Vec<ServiceStatus>,
    pub work: Vec<WorkStatus>,
    pub jobs: Vec<JobStatus>,
    /// How long ago the newest scheduled backup began.
    pub backup_age_seconds: Option<u64>,
    /// The node that has asked the others.
    pub seen_by: String,
    pub time: String,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum State {
    Healthy,
    Degraded,
    Unavailable,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Finding {
    pub cause: String,
    /// A warning leaves the cluster healthy.
    pub warning: bool,
    pub summary: String,
    pub next_step: String,
    pub nodes: Vec<String>,
    pub services: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct NodeStatus {
    pub id: String,
    pub address: Option<String>,
    pub state: NodeState,
    /// Why it does not answer: the error with which it has stopped, or else that of the call.
    pub reason: Option<String>,
    pub zone: Option<String>,
    pub release: Option<String>,
    pub application_version: Option<u32>,
    pub uptime_seconds: Option<u64>,
    pub disk_used_bytes: Option<u64>,
    pub disk_free_bytes: Option<u64>,
    pub safe_to_stop: Option<bool>,
    /// The previous release does not send it.
    #[serde(default)]
    pub checks: Vec<CheckStatus>,
}

/// One of the application's checks on one node.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct CheckStatus {
    pub name: String,
    pub passes: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum NodeState {
    Ready,
    NotReady,
    Stopping,
    Unreachable,
    /// It does not answer, and a node with another ID has its address.
    Replaced,
    /// A state that another release has.
    #[serde(other)]
    Unknown,
}

impl NodeState {
    pub fn answers(self) -> bool {
        !matches!(self, Self::Unreachable | Self::Replaced)
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ServiceStatus {
    pub name: String,
    pub kind: String,
    /// False while it is being added or removed.
    pub required: bool,
    /// Whether all nodes that run it are ready without it. The previous release does not send it.
    #[serde(default)]
    pub optional: bool,
    pub state: State,
    pub fault_tolerance: usize,
    pub committed_version: Option<u32>,
    /// In the order of the nodes.
    pub replicas: Vec<ReplicaStatus>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ReplicaStatus {
    pub node: String,
    /// `None` if it is no member.
    pub role: Option<String>,
    /// `None` if the node has not reported.
    pub healthy: Option<bool>,
    pub reason: Option<String>,
    pub lag: Option<u64>,
    pub bytes: Option<u64>,
    pub committed_version: Option<u32>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct WorkStatus {
    pub node: String,
    pub service: String,
    #[serde(flatten)]
    pub work: Work,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct JobStatus {
    pub name: String,
    /// The node that holds its lock.
    pub node: Option<String>,
    pub result: JobResult,
    pub success_age_seconds: Option<u64>,
}

impl NodeStatus {
    /// What a text calls the node: its address, or else its ID.
    pub fn label(&self) -> &str {
        self.address.as_deref().unwrap_or(&self.id)
    }
}
