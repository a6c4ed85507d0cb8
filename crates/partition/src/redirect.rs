use quorate_core::{ClusterId, HasOutcome, NodeId, Outcome};

use crate::codec::{self, Reader, Writer};
use crate::{Error, Partition};

/// A node's answer to a request that it did not execute. Sending the request again is safe.
#[doc(alias("MOVED", "EpochNotMatch"))]
#[derive(Clone, PartialEq, Eq, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum Redirect {
    /// The route is out of date. Holds the descriptors that the node knows, such as both halves of a split,
    /// or none if the node no longer has the partition.
    #[error("request not executed: its route is out of date")]
    Stale(Vec<Partition>),
    /// Another replica serves the partition. Holds that replica if it is known.
    #[error("request not executed: the replica is not the leader")]
    NotLeader(Option<NodeId>),
    /// The replica is behind, is frozen for a merge, or refused the connection.
    #[error("request not executed: the replica is unavailable")]
    Unavailable,
}

impl HasOutcome for Redirect {
    fn outcome(&self) -> Outcome {
        Outcome::NotDone
    }
}

impl Redirect {
    fn write(&self, writer: &mut Writer) {
        match self {
            Self::Stale(partitions) => {
                writer.u8(0).count(partitions.len());
                partitions.iter().for_each(|partition| partition.write(writer));
                if partitions.iter().any(|partition| partition.cluster != ClusterId::default()) {
                    partitions
                        .iter()
                        .for_each(|partition| _ = writer.extended().u64(partition.cluster.get()));
                }
                writer
            }
            Self::NotLeader(None) => writer.u8(1).u8(0),
            Self::NotLeader(Some(leader)) => writer.u8(1).u8(1).u64(leader.get()),
            Self::Unavailable => writer.u8(2),
        };
    }

    fn read(reader: &mut Reader<'_>) -> Result<Self, Error> {
        match reader.u8()? {
            0 => reader.list(Partition::read).map(Self::Stale),
            1 => reader.optional(|reader| reader.u64().map(NodeId::new)).map(Self::NotLeader),
            2 => Ok(Self::Unavailable),
            _ => Err(codec::invalid("redirect")),
        }
    }

    fn read_clusters(&mut self, reader: &mut Reader<'_>, is_extended: bool) -> Result<(), Error> {
        if let (Self::Stale(partitions), true) = (self, is_extended) {
            for partition in partitions {
                partition.cluster = reader.u64()?.into();
            }
        }
        Ok(())
    }
}

codec::encoding!(Redirect, b'R', Self::read_clusters, Self::encode);
