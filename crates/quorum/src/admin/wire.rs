//! The calls between an operator's client and a node. Integers are little-endian.
//!
//! A request is the version, the node that it is for, a kind and that kind's fields. A response is the
//! version, a kind and its fields. Later versions may append fields to a response.

#[cfg(test)]
mod frozen;

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::{NodeId, Outcome};
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;
use quorate_transport::{Access, CallError, Lane};

use super::{AdminError, NodeDetails};
use crate::types::fields::{
    put_bytes, put_key, put_list, put_nodes, put_optional, read_bytes, read_key, read_nodes,
};
use crate::types::procedure::{Completed, MemberChange, NewMember, ProcedureError};
use crate::types::view::{Member, View, Zone, put_view, read_view};

/// A request, and the node that should run it. Another node that receives it passes it on.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Call {
    pub(super) target: NodeId,
    pub(super) request: Request,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Request {
    Report,
    Change(MemberChange),
    Repair,
    /// Raises the replication factor to the one that the nodes of a `Cluster` want.
    RaiseReplicas,
    /// Asks for a part of a backup. Part 0 of a new download starts it.
    BackupPart {
        download: u64,
        part: u64,
    },
    /// The same for a backup of the whole store.
    WholeBackupPart {
        download: u64,
        part: u64,
    },
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) enum Response {
    Failed(Failure),
    Report(Report),
    Completed(Completed),
    /// It is empty at the end of the backup.
    BackupPart(Bytes),
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Failure {
    pub(super) reason: String,
    pub(super) outcome: Outcome,
}

/// What a node says about itself.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct Report {
    pub(super) view: View,
    pub(super) addresses: BTreeMap<NodeId, String>,
    pub(super) problem: Option<String>,
    pub(super) details: NodeDetails,
    /// Only the node of a `Cluster` has them. The previous release omits them.
    pub(super) replicas: Option<ReplicaSettings>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct ReplicaSettings {
    /// The node's configured replication factor.
    pub(super) wanted: u8,
    /// The greatest one with which a record fits in the node's messages.
    pub(super) max: u8,
}

impl Request {
    pub(super) fn access(&self) -> Access {
        match self {
            Self::Report => Access::Read,
            Self::Change(_)
            | Self::Repair
            | Self::RaiseReplicas
            | Self::BackupPart { .. }
            | Self::WholeBackupPart { .. } => Access::Administer,
        }
    }

    pub(super) fn lane(&self) -> Lane {
        if let Self::BackupPart { .. } | Self::WholeBackupPart { .. } = self {
            Lane::Bulk
        } else {
            Lane::Normal
        }
    }
}

impl Failure {
    pub(super) fn not_done(reason: impl ToString) -> Self {
        Self { reason: reason.to_string(), outcome: Outcome::NotDone }
    }
}

impl From<CallError> for Failure {
    fn from(error: CallError) -> Self {
        Self { reason: error.to_string(), outcome: error.outcome() }
    }
}

impl From<ProcedureError> for Failure {
    fn from(error: ProcedureError) -> Self {
        Self { reason: error.to_string(), outcome: error.outcome() }
    }
}

impl From<Failure> for AdminError {
    fn from(Failure { reason, outcome }: Failure) -> Self {
        Self::Failed { reason, outcome }
    }
}

impl Call {
    pub(super) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(VERSION);
        out.put_u64_le(self.target.get());
        match &self.request {
            Request::Report => out.put_u8(REPORT),
            Request::Change(change) => {
                out.put_u8(CHANGE);
                put_change(change, &mut out);
            }
            Request::Repair => out.put_u8(REPAIR),
            Request::RaiseReplicas => out.put_u8(RAISE_REPLICAS),
            Request::BackupPart { download, part } => {
                out.put_u8(BACKUP_PART);
                out.put_u64_le(*download);
                out.put_u64_le(*part);
            }
            Request::WholeBackupPart { download, part } => {
                out.put_u8(WHOLE_BACKUP_PART);
                out.put_u64_le(*download);
                out.put_u64_le(*part);
            }
        }
        out.freeze()
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self, WireError> {
        let mut reader = versioned(bytes)?;
        let target = NodeId::new(reader.u64()?);
        let request = match reader.u8()? {
            REPORT => Request::Report,
            CHANGE => Request::Change(read_change(&mut reader)?),
            REPAIR => Request::Repair,
            RAISE_REPLICAS => Request::RaiseReplicas,
            BACKUP_PART => Request::BackupPart { download: reader.u64()?, part: reader.u64()? },
            WHOLE_BACKUP_PART => Request::WholeBackupPart { download: reader.u64()?, part: reader.u64()? },
            _ => return Err(WireError::Field("request")),
        };
        // A field that this release ignored could change what the operator meant.
        reader.finish()?;
        Ok(Self { target, request })
    }
}

impl Response {
    pub(super) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(VERSION);
        match self {
            Self::Failed(Failure { reason, outcome }) => {
                out.put_u8(FAILED);
                out.put_u8((*outcome != Outcome::NotDone).into());
                put_text(reason, &mut out);
            }
            Self::Report(report) => {
                out.put_u8(REPORT);
                report.encode(&mut out);
            }
            Self::Completed(Completed { view, unreachable, lost_keys }) => {
                out.put_u8(COMPLETED);
                put_view(view, &mut out);
                put_nodes(&mut out, unreachable);
                put_list(&mut out, lost_keys, put_key);
            }
            Self::BackupPart(part) => {
                out.put_u8(BACKUP_PART);
                put_bytes(part, &mut out);
            }
        }
        out.freeze()
    }

    pub(super) fn decode(bytes: Bytes) -> Result<Self, WireError> {
        let reader = &mut versioned(bytes)?;
        Ok(match reader.u8()? {
            FAILED => {
                let outcome = if reader.flag("outcome")? { Outcome::Unknown } else { Outcome::NotDone };
                Self::Failed(Failure { reason: read_text(reader)?, outcome })
            }
            REPORT => Self::Report(Report::decode(reader)?),
            COMPLETED => Self::Completed(Completed {
                view: read_view(reader)?,
                unreachable: read_nodes(reader)?,
                lost_keys: reader.list(read_key)?,
            }),
            BACKUP_PART => Self::BackupPart(read_bytes(reader)?),
            _ => return Err(WireError::Field("response")),
        })
    }
}

impl Report {
    fn encode(&self, out: &mut BytesMut) {
        put_view(&self.view, out);
        put_list(out, &self.addresses, |(node, address), out| {
            out.put_u64_le(node.get());
            put_text(address, out);
        });
        put_optional(out, self.problem.as_deref(), put_text);
        out.put_u64_le(self.details.fault_tolerance);
        out.put_u64_le(self.details.hints_queued);
        out.put_u64_le(self.details.damaged);
        out.put_u64_le(self.details.transferred);
        put_nodes(out, &self.details.waiting_for);
        if let Some(ReplicaSettings { wanted, max }) = self.replicas {
            out.put_slice(&[wanted, max]);
        }
    }

    fn decode(reader: &mut Reader) -> Result<Self, WireError> {
        Ok(Self {
            view: read_view(reader)?,
            addresses: reader.list(|reader| Ok((NodeId::new(reader.u64()?), read_text(reader)?)))?,
            problem: reader.optional(read_text)?,
            details: NodeDetails {
                fault_tolerance: reader.u64()?,
                hints_queued: reader.u64()?,
                damaged: reader.u64()?,
                transferred: reader.u64()?,
                waiting_for: read_nodes(reader)?,
            },
            replicas: if reader.is_empty() {
                None
            } else {
                Some(ReplicaSettings { wanted: reader.u8()?, max: reader.u8()? })
            },
        })
    }
}

fn put_change(change: &MemberChange, out: &mut BytesMut) {
    put_list(out, &change.added, |added, out| {
        out.put_u64_le(added.node.get());
        put_optional(out, added.location, |member, out| {
            out.put_u64_le(member.host);
            out.put_u32_le(member.zone.get());
        });
    });
    put_nodes(out, &change.removed);
    put_nodes(out, &change.lost);
    put_optional(out, change.replicas, |replicas, out| out.put_u8(replicas));
}

fn read_change(reader: &mut Reader) -> Result<MemberChange, WireError> {
    let read_added = |reader: &mut Reader| {
        let node = NodeId::new(reader.u64()?);
        let location = reader
            .optional(|reader| Ok(Member { node, host: reader.u64()?, zone: Zone::new(reader.u32()?) }))?;
        Ok(NewMember { node, location })
    };
    let change = MemberChange {
        added: reader.list(read_added)?,
        removed: read_nodes(reader)?,
        lost: read_nodes(reader)?,
        replicas: reader.optional(Reader::u8)?,
        sizing: None,
    };
    // The procedure compares these lists in each step.
    if change.added.len().max(change.removed.len()).max(change.lost.len()) > View::MEMBERS_MAX {
        return Err(WireError::Field("number of nodes"));
    }
    Ok(change)
}

fn versioned(bytes: Bytes) -> Result<Reader, WireError> {
    let mut reader = Reader::new(bytes);
    match reader.u8()? {
        VERSION => Ok(reader),
        other => Err(WireError::Version(other)),
    }
}

fn put_text(text: &str, out: &mut BytesMut) {
    put_bytes(&Bytes::copy_from_slice(text.as_bytes()), out);
}

fn read_text(reader: &mut Reader) -> Result<String, WireError> {
    String::from_utf8(read_bytes(reader)?.into()).map_err(|_| WireError::Field("text"))
}

const VERSION: u8 = 1;
const FAILED: u8 = 0;
const REPORT: u8 = 1;
const CHANGE: u8 = 2;
const REPAIR: u8 = 3;
const BACKUP_PART: u8 = 4;
const COMPLETED: u8 = 5;
const WHOLE_BACKUP_PART: u8 = 6;
const RAISE_REPLICAS: u8 = 7;
