//! A node's standing, and its stored form.

use bytes::{BufMut, Bytes, BytesMut};
use quorate_storage::error::WireError;
use quorate_storage::internal::wire::Reader;

/// How far this node's storage can be trusted.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub(crate) struct Standing {
    /// Whether the node holds all keys that the current members assign to it.
    pub(crate) is_caught_up: bool,
    /// Whether it bootstraps the cluster, which the other initial members have yet to confirm.
    pub(crate) is_bootstrapping: bool,
    /// The latest view epoch for which state transfer finished.
    pub(crate) transferred_epoch: u64,
    /// The generation of its store in the roster.
    pub(crate) generation: u32,
    pub(crate) leftovers: Leftovers,
}

/// The stored records that must be deleted before they can be served.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub(crate) enum Leftovers {
    Nothing,
    /// Those of keys that the node does not replicate.
    Unowned,
    /// All but the recent ones: the store was replaced and has come back, or is an old copy.
    Everything,
}

impl Standing {
    pub(crate) fn encode(self) -> Bytes {
        let mut out = BytesMut::new();
        out.put_u8(match self {
            Self { is_caught_up: true, .. } => CAUGHT_UP,
            Self { is_bootstrapping: true, .. } => BOOTSTRAPPING,
            _ => CATCHING_UP,
        });
        out.put_u64_le(self.transferred_epoch);
        out.put_u32_le(self.generation);
        out.put_u8(self.leftovers as u8);
        out.freeze()
    }

    pub(crate) fn decode(reader: &mut Reader) -> Result<Self, WireError> {
        let (is_caught_up, is_bootstrapping) = match reader.u8()? {
            CATCHING_UP => (false, false),
            CAUGHT_UP => (true, false),
            BOOTSTRAPPING => (false, true),
            _ => return Err(WireError::Field("standing")),
        };
        let transferred_epoch = reader.u64()?;
        let generation = reader.u32()?;
        let leftovers = match reader.u8()? {
            0 => Leftovers::Nothing,
            1 => Leftovers::Unowned,
            2 => Leftovers::Everything,
            _ => return Err(WireError::Field("leftovers")),
        };
        Ok(Self { is_caught_up, is_bootstrapping, transferred_epoch, generation, leftovers })
    }
}

const CATCHING_UP: u8 = 0;
const CAUGHT_UP: u8 = 1;
const BOOTSTRAPPING: u8 = 2;
