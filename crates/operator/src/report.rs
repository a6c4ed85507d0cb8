//! What one node says about itself. Another node makes the [status](crate::status) of the cluster from these
//! reports.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct NodeReport {
    pub address: Option<String>,
    pub zone: Option<String>,
    pub release: String,
    /// Its setting `size`.
    pub size: usize,
    pub uptime_seconds: u64,
    pub disk_used_bytes: Option<u64>,
    pub disk_free_bytes: Option<u64>,
    pub is_stopping: bool,
    pub services: Vec<ServiceReport>,
    pub jobs: Vec<JobReport>,
    /// The errors with which other nodes have stopped, by node. The previous release does not send it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub last_errors: BTreeMap<u64, LastError>,
    /// Whether each of the application's checks passes, by name. The previous release does not send it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub checks: BTreeMap<String, bool>,
    /// The names of the backups in the node's folder `restore` for which the program has started no service. The
    /// previous release does not send it.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unclaimed_backups: Vec<String>,
}

/// Why a node stops. It has no error text, because a decoder's error or a panic can quote users' data.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct LastError {
    pub service: String,
    pub kind: ErrorKind,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub enum ErrorKind {
    /// The state machine cannot load the stored state.
    StoredState,
    /// The state machine cannot decode a command or a snapshot, or has panicked.
    StateMachine,
    /// The cluster has committed a higher application version than the program's.
    ProgramTooOld,
    FullDisk,
    Storage,
    /// Also the kinds that a later release has added.
    #[default]
    #[serde(other)]
    Other,
}

/// It has no error text, because that is the application's and may hold a key or a secret.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct JobReport {
    pub name: String,
    /// Whether it is the job of the scheduled backups.
    pub is_backup: bool,
    /// Whether this node holds the job's lock.
    pub is_held: bool,
    pub result: JobResult,
    /// How long ago the last successful run began, if this node knows of one.
    pub success_age_seconds: Option<u64>,
    /// The number of that run, or 0 before the first.
    pub succeeded_run: Option<u64>,
    /// The number of the last run that this node knows to have failed.
    pub failed_run: Option<u64>,
    /// The node on which that run has failed. The previous release does not send it, and knows only its own failures.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failed_on: Option<u64>,
}

/// From the worst to the least telling. Of the results on several nodes, the first counts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum JobResult {
    Failed,
    Overdue,
    /// The run has succeeded, and has reported a problem.
    Warning,
    Ok,
    /// No run has ended, or a later release has added the result.
    #[default]
    #[serde(other)]
    None,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ServiceReport {
    pub name: String,
    pub kind: String,
    /// False while the service is being added or removed.
    pub is_required: bool,
    /// Why it may not serve on this node.
    pub problem: Option<String>,
    /// `None` while the service starts, or if it has not answered in time.
    pub replica: Option<ReplicaReport>,
    /// Whether the node is adding it, and it forms without a further step once all nodes run it.
    pub is_added: bool,
    /// Whether the node has found no cluster for it, and waits for `init`. The previous release does not send it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_init: bool,
    /// The program's command type, if the state machine is the application's own. The previous release does not send
    /// it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command_type: Option<TypeNames>,
    /// Whether the node is ready without it. The previous release does not send it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_optional: bool,
    /// Whether it has stopped, and the node runs on. The previous release does not send it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_stopped: bool,
}

/// The names of the fields or variants of each struct and enum in a type. A variant with data ends in `(..)`.
/// An enum also has each field of its variants, as `Variant.field`. Each value is listed once more with its
/// type, as in `count: integer`. The order of the declarations has no
/// effect, as in the stored values.
pub type TypeNames = BTreeSet<BTreeSet<String>>;

/// A node's part of a running service.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ReplicaReport {
    /// Whether the service as a whole can answer calls, as far as this node knows.
    pub has_majority: bool,
    pub is_leader: bool,
    /// The kind of this node's own problem. It counts only while the service is unhealthy here.
    pub fault: Option<Fault>,
    pub is_disputed: bool,
    /// The members that this node knows. The list is empty until the node has joined.
    pub members: Vec<MemberReport>,
    /// Of two lists, that with the higher number is newer.
    pub members_version: u64,
    /// The size of the sets of members among which a call needs a majority.
    pub copies: usize,
    /// Whether `copies` must become the nodes' `size`.
    pub follows_size: bool,
    /// How many more members can fail, if this node measures that.
    pub fault_tolerance: Option<usize>,
    /// The log entries that it knows to lack. A leader's figure in `members` is more exact.
    pub lag: Option<u64>,
    pub bytes: Option<u64>,
    pub bytes_max: Option<u64>,
    /// The application version of this node's program, if the state machine is the application's own.
    pub declared_version: Option<u32>,
    pub committed_version: Option<u32>,
    pub work: Vec<Work>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Fault {
    DiskStalled,
    Damaged,
    Clock,
    FailedMigration,
    CatchingUp,
    Restoring,
    /// The service has not been healthy since the node started, and no other fault is known.
    Rejoining,
    /// One that a later release has added.
    #[serde(other)]
    Other,
}

#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MemberReport {
    pub id: u64,
    pub address: Option<String>,
    /// Such as `voter`, `spare` or `member`.
    pub role: String,
    /// Whether it counts towards a majority.
    pub has_vote: bool,
    pub is_changing: bool,
    /// The log entries that it lacks, if the reporting node leads it.
    pub lag: Option<u64>,
    /// The size of its replicas of the ranges that the reporting node leads.
    pub led_bytes: Option<u64>,
}

/// Work in progress, such as a snapshot's transfer.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Work {
    pub task: String,
    pub done: Option<u64>,
    pub total: Option<u64>,
    /// What `done` and `total` count: `bytes`, `entries` or `records`.
    pub unit: Option<String>,
}

impl Work {
    pub fn uncounted(task: impl Into<String>) -> Self {
        Self { task: task.into(), ..Self::default() }
    }

    pub fn counted(task: &str, done: u64, total: Option<u64>, unit: &str) -> Self {
        Self { task: task.to_owned(), done: Some(done), total, unit: Some(unit.to_owned()) }
    }
}
