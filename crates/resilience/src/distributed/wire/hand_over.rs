//! The messages that move buckets between nodes and confirm a majority, in version 2. The previous release refuses
//! a ping, which is request 4.
//!
//! ```text
//! request  = version:u8 quota (0:u8 fetch | 1:u8 | 2:u8 usages | 3:u8 | 4:u8)
//! fetch    = members_digest:u64 first:u64 has_started:flag
//! usages   = count:u32 (key:u64 refill_nanos:u64)*
//! response = version:u8 (0:u8 report | 1:u8 | 2:u8 count:u32 node:u64*)
//! report   = quota readiness:u8 is_skipping:flag usages (0:u8 | 1:u8 next:u64)
//! flag     = 0:u8 | 1:u8
//! ```

use std::time::Duration;

use quorate_core::NodeId;
use quorate_core::wire::{Error, Reader};

use super::{open, read_quota, write_quota};
use crate::clock;
use crate::distributed::members::MEMBERS_MAX;
use crate::rate_limit::Quota;

pub(crate) const VERSION: u8 = 2;
/// The buckets in one message, which then has about 32 kB.
pub(crate) const USAGES_MAX: usize = 2048;

#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Request {
    /// The sender's quota.
    pub(crate) quota: Quota,
    pub(crate) action: Action,
}

#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Action {
    /// Asks for a page of the buckets that the sender may serve.
    Fetch {
        members_digest: u64,
        first: u64,
        /// Whether the sender has just begun to serve its keys.
        has_started: bool,
    },
    /// Asks whether the receiver serves. Other nodes have stood in for it, so it fetches their buckets.
    Probe,
    /// Gives the receiver the buckets of a node that stops.
    Store(Vec<Usage>),
    /// The sender has handed its buckets over.
    Stopped,
    /// Checks that the receiver is reachable, and asks which members have stopped.
    Ping,
}

/// The copy of a bucket.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Usage {
    pub(crate) key: u64,
    /// The time until the bucket is full, at its sender's rate.
    pub(crate) refill: Duration,
}

#[derive(PartialEq, Eq, Debug, Default)]
pub(crate) struct Page {
    pub(crate) usages: Vec<Usage>,
    /// The first key of the next page.
    pub(crate) next: Option<u64>,
}

#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Response {
    Report(Report),
    UnknownLimiter,
    /// Answers a ping with the members that have handed over at their stops.
    Stopped(Vec<NodeId>),
}

#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Report {
    pub(crate) quota: Quota,
    pub(crate) readiness: Readiness,
    /// Whether the responder sends the requester's keys to other nodes.
    pub(crate) is_skipping: bool,
    /// Empty unless it answers a fetch.
    pub(crate) page: Page,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Readiness {
    /// The node is starting, or reaches no majority.
    Starting = 0,
    Serving = 1,
    /// The node takes no more buckets.
    Stopping = 2,
}

impl Request {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![VERSION];
        write_quota(&mut bytes, self.quota);
        match &self.action {
            Action::Fetch { members_digest, first, has_started } => {
                bytes.push(0);
                bytes.extend(members_digest.to_le_bytes());
                bytes.extend(first.to_le_bytes());
                bytes.push((*has_started).into());
            }
            Action::Probe => bytes.push(1),
            Action::Store(usages) => {
                bytes.push(2);
                write_usages(&mut bytes, usages);
            }
            Action::Stopped => bytes.push(3),
            Action::Ping => bytes.push(4),
        }
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Error> {
        let mut reader = open(bytes, VERSION)?;
        let quota = read_quota(&mut reader)?;
        let action = match reader.u8()? {
            0 => Action::Fetch {
                members_digest: reader.u64()?,
                first: reader.u64()?,
                has_started: read_flag(&mut reader)?,
            },
            1 => Action::Probe,
            2 => Action::Store(read_usages(&mut reader)?),
            3 => Action::Stopped,
            4 => Action::Ping,
            _ => return Err(Error::Field("kind")),
        };
        reader.finish()?;
        Ok(Self { quota, action })
    }
}

impl Response {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = vec![VERSION];
        match self {
            Self::Report(report) => {
                bytes.push(0);
                write_report(&mut bytes, report);
            }
            Self::UnknownLimiter => bytes.push(1),
            Self::Stopped(nodes) => {
                bytes.push(2);
                bytes.extend((nodes.len() as u32).to_le_bytes());
                bytes.extend(nodes.iter().flat_map(|node| node.get().to_le_bytes()));
            }
        }
        bytes
    }

    pub(crate) fn decode(bytes: &[u8]) -> Result<Self, Error> {
        let mut reader = open(bytes, VERSION)?;
        let response = match reader.u8()? {
            0 => Self::Report(read_report(&mut reader)?),
            1 => Self::UnknownLimiter,
            2 => Self::Stopped(read_nodes(&mut reader)?),
            _ => return Err(Error::Field("kind")),
        };
        reader.finish()?;
        Ok(response)
    }
}

fn read_nodes(reader: &mut Reader<&[u8]>) -> Result<Vec<NodeId>, Error> {
    let count = reader.u32()? as usize;
    if count > MEMBERS_MAX {
        return Err(Error::Field("count"));
    }
    (0..count).map(|_| reader.u64().map(NodeId::new)).collect()
}

fn write_report(bytes: &mut Vec<u8>, report: &Report) {
    write_quota(bytes, report.quota);
    bytes.push(report.readiness as u8);
    bytes.push(report.is_skipping.into());
    write_usages(bytes, &report.page.usages);
    bytes.push(report.page.next.is_some().into());
    if let Some(next) = report.page.next {
        bytes.extend(next.to_le_bytes());
    }
}

fn read_report(reader: &mut Reader<&[u8]>) -> Result<Report, Error> {
    let quota = read_quota(reader)?;
    let readiness = match reader.u8()? {
        0 => Readiness::Starting,
        1 => Readiness::Serving,
        2 => Readiness::Stopping,
        _ => return Err(Error::Field("readiness")),
    };
    let is_skipping = read_flag(reader)?;
    let usages = read_usages(reader)?;
    let next = if read_flag(reader)? { Some(reader.u64()?) } else { None };
    Ok(Report { quota, readiness, is_skipping, page: Page { usages, next } })
}

fn read_flag(reader: &mut Reader<&[u8]>) -> Result<bool, Error> {
    match reader.u8()? {
        0 => Ok(false),
        1 => Ok(true),
        _ => Err(Error::Field("flag")),
    }
}

fn write_usages(bytes: &mut Vec<u8>, usages: &[Usage]) {
    assert!(usages.len() <= USAGES_MAX, "a page has a bounded number of buckets");
    bytes.extend((usages.len() as u32).to_le_bytes());
    for usage in usages {
        bytes.extend(usage.key.to_le_bytes());
        bytes.extend(clock::nanos(usage.refill).to_le_bytes());
    }
}

fn read_usages(reader: &mut Reader<&[u8]>) -> Result<Vec<Usage>, Error> {
    let count = reader.u32()? as usize;
    if count > USAGES_MAX {
        return Err(Error::Field("count"));
    }
    let mut usages = Vec::new();
    for _ in 0..count {
        usages.push(Usage { key: reader.u64()?, refill: Duration::from_nanos(reader.u64()?) });
    }
    Ok(usages)
}

#[cfg(test)]
mod frozen;
