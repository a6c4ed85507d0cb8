//! Durable state transfer progress, from which a restarted node resumes.
//!
//! Resuming is safe because a quorum in the same epoch acknowledged any later change to the transferred keys.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::NodeId;
use xxhash_rust::xxh3::xxh3_64;

use super::{Filling, Source};
use crate::leaderless::config::Config;
use crate::leaderless::message::Epoch;
use crate::wire::{Reader, ReaderExt, WireError};

/// What was written of a filling.
#[derive(Clone, Debug)]
pub(crate) struct Progress {
    epoch: Epoch,
    /// Stands for the keyspaces that were configured.
    keyspaces: u64,
    sources: BTreeMap<NodeId, Source>,
}

impl Progress {
    pub(super) fn of(filling: &Filling, epoch: Epoch, config: &Config) -> Self {
        Self { epoch, keyspaces: hash(config), sources: filling.sources.clone() }
    }

    /// How far a source had been pulled, if that was in the same epoch.
    pub(super) fn source(&self, node: NodeId, epoch: Epoch, config: &Config) -> Option<Source> {
        let is_same = self.epoch == epoch && self.keyspaces == hash(config);
        self.sources.get(&node).filter(|_| is_same).cloned()
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u64_le(self.epoch.view);
        out.put_u64_le(self.epoch.roster);
        out.put_u64_le(self.keyspaces);
        for (node, source) in &self.sources {
            out.put_u64_le(node.get());
            out.put_u32_le(source.keyspace as u32);
            out.put_u8(u8::from(source.is_done));
            out.put_u32_le(source.from.len() as u32);
            out.put_slice(&source.from);
        }
        out.freeze()
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Self, WireError> {
        let epoch = Epoch { view: reader.u64()?, roster: reader.u64()? };
        let (keyspaces, mut sources) = (reader.u64()?, BTreeMap::new());
        while !reader.is_empty() {
            let (node, keyspace) = (NodeId::new(reader.u64()?), reader.u32()? as usize);
            let (is_done, length) = (reader.flag("source")?, reader.length()?);
            sources.insert(node, Source { keyspace, from: reader.bytes(length)?, silences: 0, is_done });
        }
        Ok(Self { epoch, keyspaces, sources })
    }
}

fn hash(config: &Config) -> u64 {
    let ids: Vec<u8> = config.keyspaces.keys().flat_map(|keyspace| keyspace.get().to_le_bytes()).collect();
    xxh3_64(&ids)
}
