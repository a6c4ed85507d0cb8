//! What an on-disk state machine stores with its data, so that a restart replays only the later entries.

use std::{fmt, io};

use bytes::{BufMut, Bytes, BytesMut};

use super::ledger::Ledger;
use crate::types::entry::{EntryId, Index};
use crate::types::identity::Instance;
use crate::types::wire::WireError;
use crate::types::wire::reader::{Reader, ReaderExt};

/// What a [`DiskStateMachine`](crate::state_machine::DiskStateMachine) stores with its state: the last applied entry, the
/// cluster's identity, the clocks and the client sessions.
///
/// It has under 100 bytes, plus about 60 bytes and the last response for each session in use. Idle sessions
/// move to a file beside the log. That needs a storage with
/// [`SnapshotFiles`](crate::storage::SnapshotFiles), such as `Log`.
#[doc(alias("applied index"))]
#[derive(Clone, Default)]
pub struct Checkpoint {
    pub(crate) applied: EntryId,
    /// `None` while the applied entries are in format 1.
    pub(crate) instance: Option<Instance>,
    /// Identifies the log instead, because format 1 has no instance. It is even, unlike an instance; 0 is
    /// unknown.
    pub(crate) log: u64,
    pub(crate) ledger: Ledger,
}

impl Checkpoint {
    /// The index of the last applied entry.
    pub fn index(&self) -> Index {
        self.applied.index
    }

    /// The bytes to store.
    pub fn to_bytes(&self) -> Bytes {
        let mut out = BytesMut::with_capacity(128);
        let origin = self.instance.map_or(self.log, |instance| instance.0.get());
        for number in [self.applied.term, self.applied.index, origin] {
            out.put_u64_le(number);
        }
        self.ledger.encode_changes(&mut out);
        out.put_u32_le(crc32c::crc32c(&out));
        out.freeze()
    }

    /// Decodes stored bytes.
    ///
    /// # Errors
    ///
    /// [`io::ErrorKind::InvalidData`] if they are damaged or from a newer release.
    pub fn from_bytes(bytes: &[u8]) -> io::Result<Self> {
        Self::decode(bytes).map_err(|error| {
            io::Error::new(io::ErrorKind::InvalidData, format!("invalid checkpoint: {error}"))
        })
    }

    fn decode(bytes: &[u8]) -> Result<Self, WireError> {
        let (body, checksum) = bytes.split_last_chunk().ok_or(WireError::Short)?;
        if crc32c::crc32c(body) != u32::from_le_bytes(*checksum) {
            return Err(WireError::Field("checksum"));
        }
        let mut reader = Reader::new(Bytes::copy_from_slice(body));
        let applied = reader.id()?;
        let origin = reader.u64()?;
        let (instance, log) = if origin % 2 == 1 { (Instance::decode(origin), 0) } else { (None, origin) };
        Ok(Self { applied, instance, log, ledger: Ledger::decode(&mut reader)? })
    }
}

impl fmt::Debug for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Checkpoint").field("applied", &self.applied).finish_non_exhaustive()
    }
}
