//! The calls between clients and nodes, and among nodes.

#[cfg(test)]
mod frozen;

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use quorate_core::{NodeId, Outcome};
use quorate_partition::{BoxError, Delta, PartitionId, PartitionMap, Redirect};
use quorate_raft::client::Servers;
use quorate_transport::codec::{Bincode, Codec};
use quorate_transport::error::Reason;
use quorate_transport::{Access, Message, ProtocolId, Transport};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::state::metadata::recovery::Assumption;
use crate::state::metadata::{Replicas, Restore, recovery};
use crate::state::range::{Handover, Page, RestoreStep, Ticket};
use crate::types::codec::{cause, decode, encode};

/// The transport protocol ID of the calls to a [`Server`](crate::Server).
pub const PROTOCOL: ProtocolId = ProtocolId::new(0x0050);

/// Each variant names the type of its answer. Both are self-describing, so later versions can add fields and
/// variants.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Request {
    /// [`Served`], for a command if there is a ticket and otherwise for a query.
    Call { target: Target, key: Bytes, ticket: Option<Ticket>, body: Bytes },
    /// [`Directory`] with a [`PartitionMap`].
    Map,
    /// [`Directory`] with the [`Delta`] since a version.
    Delta(u64),
    /// `Metadata`, from a linearizable read.
    Metadata,
    /// `Result<(), Rejection>`.
    Drain(u64),
    /// [`Reports`].
    Report,
    /// [`Acted`], from the group with this ID.
    Act(u64, Action),
    /// `bool`: whether the node is in the middle of reserving a stop.
    IsReserving,
    /// As for `Call`, with a command that needs this application version. An older program could not tell
    /// from its content.
    VersionedCall { version: u32, target: Target, key: Bytes, ticket: Ticket, body: Bytes },
    /// [`ReplicaState`] of the group with this ID.
    Replica(u64),
    /// [`Served`], with the node and the ID of a download. It has the range's contents from `key` on.
    Backup { target: Target, key: Bytes },
    /// [`Acted`].
    Admin(Admin),
    /// `Metadata`, as the node has last seen it.
    View,
}

/// An operator's call, which any node takes unless it is noted.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Admin {
    /// For the node that has the download.
    BackupPage {
        download: u64,
        offset: usize,
        bytes_max: usize,
    },
    Restore(Restore),
    RestoreRange(PartitionId, RestoreStep),
    Recover {
        range: PartitionId,
        group: u64,
        source: recovery::Source,
    },
    /// `None` is for the metadata group.
    CommitVersion(Option<(PartitionId, u32)>),
    /// For the node itself.
    Health,
    /// For the node itself.
    ReserveStop(Duration),
    /// For the node whose replica of the range is kept.
    KeepReplica(PartitionId),
    /// For the node of a `Cluster`, which records its `size` as the number of replicas.
    RaiseReplicas,
}

/// What a node has of a group.
#[derive(Clone, Default, Debug, Serialize, Deserialize)]
pub(crate) struct ReplicaState {
    /// The ID of the replica, if it runs.
    pub(crate) id: Option<u64>,
    /// The store that waits for a split in place.
    pub(crate) reserved: Option<u128>,
    /// The term and index of its last entry.
    pub(crate) last: (u64, u64),
    pub(crate) applied: u64,
    pub(crate) leader: Option<u64>,
    /// Whether it runs, and has a vote.
    pub(crate) votes: bool,
    pub(crate) may_lead: bool,
    pub(crate) is_quarantined: bool,
    pub(crate) has_panicked: bool,
    /// The index of the command at which it has panicked.
    pub(crate) poison: Option<u64>,
    /// Whether this describes the replica that a recovery has left behind, because the new one has not caught
    /// up.
    pub(crate) is_spare: bool,
}

impl Request {
    /// Whether a client routes it to the range of a key, and so its answer is [`Served`].
    pub(crate) fn is_for_key(&self) -> bool {
        matches!(self, Self::Call { .. } | Self::VersionedCall { .. } | Self::Backup { .. })
    }

    /// The least that the caller needs.
    pub(crate) fn access(&self) -> Access {
        match self {
            Self::Call { ticket: None, .. } | Self::Map | Self::Delta(_) => Access::Read,
            Self::Metadata | Self::View | Self::Report | Self::Replica(_) => Access::Read,
            Self::Call { .. } | Self::VersionedCall { .. } => Access::Write,
            Self::Drain(_) | Self::Backup { .. } | Self::Admin(_) => Access::Administer,
            Self::Act(_, Action::Salvage { bytes_max: 0, .. }) => Access::Administer,
            Self::Act(..) | Self::IsReserving => Access::Member,
        }
    }
}

/// The range that a call is for.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Target {
    pub(crate) partition: PartitionId,
    pub(crate) epoch: u64,
    /// Whether a follower serves the call instead of naming the leader, which the client may not reach.
    pub(crate) forward: bool,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Served {
    /// The encoded result, or why it cannot be sent. `clock` is the next stamp for a ticket.
    Done {
        clock: u64,
        result: Result<Bytes, String>,
    },
    Redirect(Redirect),
    /// The same, during a split or merge of the key's range.
    HandingOver(Redirect),
    Expired {
        clock: u64,
    },
    Rejected(String),
    /// Not done: the range's replicas differ, and no majority has the same state.
    Disputed,
}

impl Served {
    pub(crate) fn needs_version(required: u32, current: u32) -> Self {
        Self::Rejected(format!(
            "the command needs application version {required}, but its range has {current}; upgrade all nodes first"
        ))
    }
}

#[derive(Serialize, Deserialize)]
pub(crate) struct Directory<M> {
    pub(crate) map: M,
    /// The address of each node, and whether it answers.
    pub(crate) nodes: BTreeMap<u64, (String, bool)>,
    /// The Raft instances of the metadata groups from which the cluster was restored, and last its own. Only
    /// a managed server sends them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) lineage: Vec<u64>,
}

pub(crate) type Whole = Directory<PartitionMap>;
pub(crate) type Changes = Directory<Delta>;

#[derive(Clone, Serialize, Deserialize)]
pub(crate) enum Action {
    HandOver(u64, Handover),
    Export {
        epoch: u64,
        offset: usize,
        bytes_max: usize,
    },
    /// Changes the group's members as the metadata requires now.
    Reconfigure,
    Assume(Assumption),
    /// Exports what a recovered copy had of the keys after its range, if some are from `start` on.
    Salvage {
        start: Bytes,
        offset: usize,
        bytes_max: usize,
    },
    Restore(RestoreStep),
    CommitVersion(u32),
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Acted {
    Done,
    Exported(Page),
    /// The range has this many bytes of the page's state.
    Imported(usize),
    /// A new replica is still catching up, or a download is not ready.
    Pending,
    /// A page of a backup, and the key at which the next range starts.
    Copied(Page, Option<Bytes>),
    /// Repeating the call does not help.
    Refused(String),
}

#[derive(Default, Serialize, Deserialize)]
pub(crate) struct Reports {
    /// The ranges that the node leads.
    pub(crate) led: Vec<Report>,
    pub(crate) replicas: Replicas,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) partition: PartitionId,
    pub(crate) epoch: u64,
    pub(crate) bytes: u64,
    pub(crate) split_at: Option<Bytes>,
    pub(crate) is_cold: bool,
    /// Each node sends it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) activity: Option<Activity>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_disputed: bool,
}

#[derive(Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Activity {
    /// In requests a second.
    pub(crate) load: u64,
    pub(crate) application_version: u32,
}

/// A server in this process. A transport does not call its own node.
pub(crate) trait Local: Send + Sync {
    /// `from` is `None` for a client's credential, whose holder can claim any ID.
    fn answer(
        self: Arc<Self>,
        from: Option<NodeId>,
        request: Request,
    ) -> BoxFuture<'static, Result<Bytes, BoxError>>;
}

/// Calls any node.
#[derive(Clone)]
pub(crate) struct Peers {
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) local: Option<Weak<dyn Local>>,
    /// Only a remote client has them.
    pub(crate) seeds: Option<Arc<Servers>>,
    pub(crate) timeout: Duration,
}

#[derive(Debug, thiserror::Error)]
#[error("node {node}: {cause}")]
pub(crate) struct CallError {
    node: NodeId,
    cause: String,
    pub(crate) outcome: Outcome,
    pub(crate) lacks_address: bool,
    /// Whether the call or its answer was lost.
    pub(crate) is_unanswered: bool,
}

impl Peers {
    pub(crate) fn new(
        transport: Arc<dyn Transport>,
        local: Option<Weak<dyn Local>>,
        seeds: Option<Arc<Servers>>,
        timeout: Duration,
    ) -> Self {
        Self { transport, local, seeds, timeout }
    }

    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        node: NodeId,
        request: &Request,
    ) -> Result<T, CallError> {
        let failed = |outcome, cause: &dyn ToString| CallError {
            node,
            cause: cause.to_string(),
            outcome,
            lacks_address: false,
            is_unanswered: false,
        };
        let answer = match self.local.as_ref().filter(|_| node == self.transport.local().node) {
            Some(local) => {
                let local =
                    local.upgrade().ok_or_else(|| failed(Outcome::NotDone, &"the server has stopped"))?;
                let answer = timeout(self.timeout, local.answer(Some(node), request.clone())).await;
                answer
                    .unwrap_or_else(|late| Err(late.into()))
                    .map_err(|error| failed(Outcome::Unknown, &error))?
            }
            None => {
                let body = encode(request)
                    .and_then(|it| frame(&it))
                    .map_err(|error| failed(Outcome::NotDone, &error))?;
                let message = Message::new(PROTOCOL, body).within(self.timeout);
                let answer = match &self.seeds {
                    Some(seeds) => seeds.call_pinned(node, message, true).await,
                    None => self.transport.call(node, message).await,
                };
                let answer = answer.map_err(|error| CallError {
                    lacks_address: error == quorate_transport::CallError::NotSent(Reason::UnknownPeer),
                    is_unanswered: !matches!(error, quorate_transport::CallError::Remote(_)),
                    ..failed(error.outcome(), &without_advice(&error.to_string()))
                })?;
                unframe(&answer).map_err(|error| failed(Outcome::Unknown, &error))?
            }
        };
        decode(&answer).map_err(|error| failed(Outcome::Unknown, &error))
    }

    /// Sends a `Call`. A server whose program is older than `version` refuses its command.
    pub(crate) async fn call_versioned(
        &self,
        node: NodeId,
        call: &Request,
        version: u32,
    ) -> Result<Served, CallError> {
        match call.clone() {
            Request::Call { target, key, ticket: Some(ticket), body } if version > 0 => {
                self.call(node, &Request::VersionedCall { version, target, key, ticket, body }).await
            }
            call => self.call(node, &call).await,
        }
    }

    /// The largest key with its command, query or result.
    pub(crate) fn payload_bytes_max(&self) -> usize {
        self.transport.body_max().min(16 << 20) - ENVELOPE_BYTES
    }
}

/// On the transport, an encoded request or answer is a bincode byte string.
pub(crate) fn frame(bytes: &Bytes) -> Result<Bytes, String> {
    Bincode::default().encode(bytes).map_err(cause)
}

pub(crate) fn unframe(bytes: &[u8]) -> Result<Bytes, String> {
    Bincode::default().decode(bytes).map_err(cause)
}

/// Whether one attempt may be repeated says nothing about a call with several.
fn without_advice(error: &str) -> &str {
    ["; it is safe to retry", "; retry only if"]
        .iter()
        .find_map(|advice| error.split_once(advice))
        .map_or(error, |it| it.0)
}

/// The failure of an import that must wait for an upgrade.
pub(crate) const LOWER_VERSION: &str = "the range has yet to commit the application version of the keys";
const ENVELOPE_BYTES: usize = 1024;
