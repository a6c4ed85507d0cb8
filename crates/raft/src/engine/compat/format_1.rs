//! Recognizes storage in format 1, and converts a stopped group.
//!
//! Format 1 has a fixed set of voters. Its configuration records neither a cluster instance nor the voters'
//! stores. Each node records instead whether its own disk may vote, and the first store that it has heard from
//! each peer.

#[cfg(feature = "driver")]
mod conversion;

use std::hash::Hasher;

use quorate_core::{Fingerprint, StoreId};

#[cfg(feature = "driver")]
pub use self::conversion::{Conversion, ConvertError, convert_format_1};
use crate::storage::{Recovered, Standing};
use crate::types::identity::{Identity, Instance};
use crate::types::membership::Configuration;
use crate::types::state_machine::Checkpoint;

/// Whether the storage needs a conversion before a node can run on it.
///
/// A node that is catching up with a converted log also ends in a configuration of format 1. But it has the
/// cluster's instance, and claims no vote under that configuration.
pub(crate) fn is_format_1(recovered: &Recovered) -> bool {
    let Some(membership) = recovered.latest_membership() else { return false };
    let hard = &recovered.hard_state;
    let has_joined = Identity::read(hard).is_some_and(|identity| identity.instance.is_some());
    let is_old = Configuration::from_membership(membership).is_ok_and(|latest| !latest.has_instance());
    is_old && (!has_joined || hard.standing == Standing::Voter)
}

/// Whether a storage whose configuration is in format 1 has a vote.
#[cfg(feature = "driver")]
pub(crate) fn is_voter(recovered: &Recovered) -> bool {
    recovered.last > 0 && recovered.hard_state.standing == Standing::Voter
}

/// Binds a database's checkpoint to a log's storage, which stands in for the instance that format 1 lacks.
/// Returns false if the checkpoint belongs to another storage.
pub(crate) fn bind(checkpoint: &mut Checkpoint, store: StoreId) -> bool {
    let mut hash = Fingerprint::default();
    hash.write(&store.get().to_le_bytes());
    let log = hash.finish() << 1;
    if checkpoint.log == 0 {
        checkpoint.log = log;
    }
    checkpoint.log == log
}

/// What a stored checkpoint belongs to: its instance or, if it has none, the storage that [`bind`] gave it.
pub(crate) fn encode_origin(checkpoint: &Checkpoint) -> u64 {
    checkpoint.instance.map_or(checkpoint.log, |instance| instance.0.get())
}

/// A checkpoint's instance, which is odd, and its storage, which is even.
pub(crate) fn decode_origin(origin: u64) -> (Option<Instance>, u64) {
    if origin % 2 == 1 { (Instance::decode(origin), 0) } else { (None, origin) }
}
