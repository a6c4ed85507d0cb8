//! The settings on which the nodes of a group must agree.

use std::collections::BTreeSet;

use bytes::{BufMut, BytesMut};
use quorate_core::NodeId;
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;

use super::config::{Acknowledge, Config};

/// The settings that decide which nodes hold an acknowledged write.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Settings {
    pub(crate) acknowledge: Acknowledge,
    pub(crate) members: BTreeSet<NodeId>,
}

impl Settings {
    pub(crate) fn of(config: &Config) -> Self {
        Self { acknowledge: config.acknowledge, members: config.members.clone() }
    }

    pub(crate) fn are_of(&self, config: &Config) -> bool {
        self.acknowledge == config.acknowledge && self.members == config.members
    }

    /// The field of `config` that conflicts with a leader that has these settings. During a rolling change of
    /// members, the other nodes list more members than the leader, never fewer.
    pub(crate) fn mismatch(&self, config: &Config) -> Option<&'static str> {
        if self.acknowledge.replicas(config.others()) != config.acknowledge.replicas(config.others()) {
            return Some("acknowledge");
        }
        (!self.members.is_subset(&config.members)).then_some("members")
    }

    pub(crate) fn put(&self, out: &mut BytesMut) {
        out.put_u8(self.acknowledge.replicas(u8::MAX.into()) as u8);
        out.put_u32_le(self.members.len() as u32);
        self.members.iter().for_each(|member| out.put_u64_le(member.get()));
    }

    pub(crate) fn read(reader: &mut Reader) -> Result<Self, WireError> {
        let acknowledge = match reader.u8()? {
            0 => Acknowledge::Asynchronous,
            u8::MAX => Acknowledge::Synchronous,
            replicas => Acknowledge::SemiSynchronous(replicas.into()),
        };
        let members = (0..reader.count(8)?).map(|_| reader.u64().map(NodeId::new));
        Ok(Self { acknowledge, members: members.collect::<Result<_, _>>()? })
    }
}
