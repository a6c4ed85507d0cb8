//! Durable state transfer progress, from which a restarted node resumes.
//!
//! Resuming is safe because a quorum in the same epoch acknowledged any later change to the transferred keys.

use std::collections::BTreeMap;

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::NodeId;
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::{Reader, ReaderExt};
use xxhash_rust::xxh3::xxh3_64;

use super::receiver::Cursor;
use crate::replication::context::Ctx;
use crate::types::config::Config;
use crate::types::message::Epoch;

#[derive(Clone, Debug)]
pub(crate) struct Checkpoint {
    epoch: Epoch,
    /// A hash of the configured keyspaces.
    keyspaces: u64,
    sources: BTreeMap<NodeId, Cursor>,
}

impl Checkpoint {
    pub(super) fn new(cx: &Ctx, sources: &BTreeMap<NodeId, Cursor>) -> Self {
        Self { epoch: cx.epoch, keyspaces: hash(&cx.config), sources: sources.clone() }
    }

    /// The position reached at a source, unless the epoch or the keyspaces have changed.
    pub(super) fn cursor(&self, cx: &Ctx, node: NodeId) -> Option<Cursor> {
        if self.epoch != cx.epoch || self.keyspaces != hash(&cx.config) {
            return None;
        }
        self.sources.get(&node).cloned()
    }

    pub(crate) fn encode(&self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u64_le(self.epoch.view);
        out.put_u64_le(self.epoch.roster);
        out.put_u64_le(self.keyspaces);
        for (node, source) in &self.sources {
            out.put_u64_le(node.get());
            out.put_u32_le(source.keyspace as u32);
            out.put_u8(u8::from(source.is_at_end));
            out.put_u32_le(source.from.len() as u32);
            out.put_slice(&source.from);
        }
        out.freeze()
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Self, WireError> {
        let epoch = Epoch { view: reader.u64()?, roster: reader.u64()? };
        let keyspaces = reader.u64()?;
        let mut sources = BTreeMap::new();
        while !reader.is_empty() {
            let node = NodeId::new(reader.u64()?);
            let keyspace = reader.u32()? as usize;
            let is_at_end = reader.flag("source")?;
            let length = reader.length()?;
            sources.insert(
                node,
                Cursor { keyspace, from: reader.bytes(length)?, is_at_end, ..Cursor::default() },
            );
        }
        Ok(Self { epoch, keyspaces, sources })
    }
}

fn hash(config: &Config) -> u64 {
    let ids: Vec<u8> = config.keyspaces.keys().flat_map(|keyspace| keyspace.get().to_le_bytes()).collect();
    xxh3_64(&ids)
}
