//! The first snapshot of a range that was split off in place.

use bytes::Bytes;
use quorate_core::StoreId;
use quorate_core::schema::Dropped;
use quorate_raft::recovery::Founding;
use serde::{Deserialize, Serialize};

use super::offspring::Offspring;
use super::{Contents, Range};
use crate::Shard;
use crate::types::codec::{decode, encode};
use crate::types::span::Span;

/// A first snapshot is the byte [`FIRST_SNAPSHOT`], the length of this header (`u32`), the header and the
/// frozen contents.
#[derive(Serialize, Deserialize)]
struct Header {
    keys: Span,
    epoch: u64,
    application_version: u32,
}

pub(crate) const FIRST_SNAPSHOT: u8 = 2;

impl<S: Shard> Range<S> {
    /// The start of `group`, if this range has split it off and has not released its state.
    pub(crate) fn founding(&self, group: u64) -> Option<Founding> {
        let Offspring { keys, instance, voters, .. } =
            self.offspring.clone().filter(|it| it.group == group)?;
        let ((_, contents), application_version) = self.frozen.as_ref().zip(self.frozen_version)?;
        let header = encode(&Header { keys, epoch: self.epoch, application_version }).ok()?;
        let length = u32::try_from(header.len()).ok()?.to_le_bytes();
        Some(Founding {
            instance,
            voters: voters.into_iter().map(|(node, store)| (node.into(), store.map(StoreId::new))).collect(),
            application_version,
            state: Bytes::from([&[FIRST_SNAPSHOT][..], &length, &header, contents].concat()),
        })
    }

    /// Reads a first snapshot, after its first byte.
    pub(crate) fn founded(bytes: &[u8], dropped: &mut Dropped) -> Result<Self, String> {
        let parts = bytes.split_first_chunk();
        let parts =
            parts.and_then(|(length, rest)| rest.split_at_checked(u32::from_le_bytes(*length) as usize));
        let (header, contents) = parts.ok_or("the first snapshot is truncated")?;
        let Header { keys, epoch, application_version } = decode(header)?;
        let contents = Contents::decode_authored(contents, dropped)?;
        Ok(Self { keys: Some(keys), epoch, contents, application_version, ..Self::default() })
    }
}
