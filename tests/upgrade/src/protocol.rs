//! What the tests and the program say to each other, as lines of JSON.

use std::path::PathBuf;

use serde::{Deserialize, Serialize};

/// The program's only argument.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Settings {
    pub(crate) role: Role,
    pub(crate) network: Network,
    /// A node of a `Cluster` draws its own ID if this is `None`.
    pub(crate) id: Option<u64>,
    pub(crate) address: String,
    /// The addresses of nodes 1, 2 and 3.
    pub(crate) nodes: Vec<String>,
    pub(crate) directory: PathBuf,
    /// Whether this is the first start of the whole group.
    pub(crate) is_bootstrap: bool,
    /// A multi-leader site overwrites the stored record of this key before it starts.
    pub(crate) damaged_key: Option<String>,
}

#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Role {
    ClusterNode,
    ClusterClient,
    SingleLeader,
    MultiLeader,
    Gossip,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum Network {
    /// A `Cluster` adds TLS.
    Tcp,
    /// It routes by address in a `Cluster`, and otherwise by node ID.
    Channel,
}

/// A line of input is a number and a request. Its answer has the same number.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// Lists each workload's name and [`Guarantee`].
    Workloads,
    /// Raises a key's count from `count - 1` to `count`.
    Write {
        workload: String,
        key: String,
        count: u64,
    },
    /// Returns a key's count, which is 0 before the first write.
    Read {
        workload: String,
        key: String,
    },
    Health,
    SafeToStop,

    // A node of a `Cluster`:
    Id,
    Status,
    RemoveNode(u64),
    BackUp(PathBuf),
    Verify,
    /// Calls each member, and returns their number.
    CallAll,
    /// Returns whether the rate limiter admits a request of this user, who may make one a day.
    Admit(String),
    /// Makes the sharded service large enough for two ranges, or small enough for one.
    SetLarge(bool),
    CountRanges,

    // A single-leader replica:
    Promote,

    // A gossip member:
    SetMetadata(String),
    /// Returns the metadata of each member, by its ID.
    Members,
    /// Succeeds if all members answer this member's next probes.
    Probe,
}

/// What a workload's reads promise.
#[derive(Clone, Copy, PartialEq, Debug, Serialize, Deserialize)]
pub(crate) enum Guarantee {
    /// A read sees each write that was acknowledged before it.
    Fresh,
    /// A read sees each acknowledged write after some time.
    Eventual,
}

pub(crate) type Answer<T = serde_json::Value> = Result<T, Failure>;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum Failure {
    NotDone(String),
    /// The request may have taken effect.
    Unknown(String),
    /// No correct program gives this answer, so the test fails at once.
    Wrong(String),
}

pub(crate) const CLUSTER_NAME: &str = "upgrade-test";
pub(crate) const SECRET: &str = "only-for-tests-0123456789abcdef0123456789abcdef";
/// The load goes on to the next key after this many writes.
pub(crate) const COUNT_MAX: u64 = 4;
