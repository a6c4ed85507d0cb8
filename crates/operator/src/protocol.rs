//! The calls of `quorate-admin` to a node of `quorate::Cluster`, and of those nodes to each other.
//!
//! A body is the version (1 byte), and then a value in the self-describing encoding. Add variants, and fields
//! with defaults, and rename nothing.

#[cfg(test)]
mod frozen;

use bytes::Bytes;
use quorate_transport::codec::{Codec, SelfDescribing};
use quorate_transport::{Access, ProtocolId, Status, StatusCode};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::report::LastError;

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum Request {
    /// It is answered with a [`Description`].
    Describe,
    /// The stop check of `node`, to which any other node passes it on. It is answered with a [`StopVerdict`].
    ReserveStop {
        node: u64,
        /// How long the other nodes count it as stopped, after a yes.
        millis: u64,
        /// `None` for all services.
        service: Option<String>,
    },
    /// One attempt to remove a stopped node from all services. It is answered with a [`Removal`].
    RemoveNode { node: u64 },
    /// It is answered with a [`NodeReport`](crate::report::NodeReport).
    Report,
    /// Has the node ask all nodes for their reports. It is answered with a
    /// [`ClusterStatus`](crate::status::ClusterStatus) as JSON text.
    Status,
    /// Has `node` return its unused disk space. Any other node passes it on. It is answered with
    /// [`Reclaimed`].
    ReclaimSpace {
        node: u64,
        /// `None` for all services.
        service: Option<String>,
    },
    /// The caller is a node that stops with this error. It is answered with `()`. The previous release refuses it.
    NoteError(LastError),
}

impl Request {
    /// What the caller's credential must allow.
    pub fn access(&self) -> Access {
        match self {
            Self::Describe | Self::Report | Self::Status => Access::Read,
            // Even a check without a reservation costs the other nodes a disk sync.
            Self::ReserveStop { .. } | Self::RemoveNode { .. } | Self::ReclaimSpace { .. } => {
                Access::Administer
            }
            Self::NoteError(_) => Access::Member,
        }
    }
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Description {
    pub services: Vec<ServiceDescription>,
    /// The application's checks that do not pass. The previous release does not send it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failing_checks: Vec<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct ServiceDescription {
    pub name: String,
    /// The name that the markers in a node's directory have too, such as `kv` or `sharded`.
    pub kind: String,
    /// False while the service is being added or removed.
    pub is_required: bool,
    /// Why it may not serve on this node.
    pub problem: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct StopVerdict {
    pub refusal: Option<String>,
}

#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Removal {
    /// Whether any service had the node before this attempt.
    pub was_member: bool,
    /// What a service waits for. The caller then repeats the request.
    pub obstacle: Option<String>,
}

/// The size of the node's directory, if it could be measured.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Reclaimed {
    pub bytes_before: Option<u64>,
    pub bytes_after: Option<u64>,
}

pub fn encode(message: &impl Serialize) -> Result<Bytes, Status> {
    let value = SelfDescribing::new()
        .encode(message)
        .map_err(|error| Status::new(StatusCode::Failed, error.to_string()))?;
    Ok([&[VERSION], &value[..]].concat().into())
}

pub fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, Status> {
    let cause = match body.split_first() {
        Some((&VERSION, value)) => match SelfDescribing::new().decode_stored(value) {
            Ok(message) => return Ok(message),
            Err(error) => error.to_string(),
        },
        Some((version, _)) => format!("its version is {version}"),
        None => "it is empty".to_owned(),
    };
    let text =
        format!("cannot read an operator's message ({cause}); use the nodes' release of quorate-admin");
    Err(Status::new(StatusCode::Rejected, text))
}

pub const PROTOCOL: ProtocolId = ProtocolId::new(0x0062);
const VERSION: u8 = 1;
