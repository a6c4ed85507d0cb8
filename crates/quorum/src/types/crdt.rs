//! The state, updates and encoding of sets, maps and counters (CRDTs).

mod codec;
mod snapshot;
mod state;
#[cfg(test)]
mod tests;
mod update;

use bytes::Bytes;
use quorate_storage::MergeFn;

pub use self::snapshot::{Fields, Members, count_from_bytes};
pub(crate) use self::state::State;
pub use self::update::Update;
use crate::types::keyspace::unmerged;

/// What the keys of a keyspace hold, if the replicas know how to change it.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum DataType {
    Set,
    Map,
    Counter,
}

impl DataType {
    pub(crate) const ALL: [Self; 3] = [Self::Set, Self::Map, Self::Counter];

    /// The merge function that marks a keyspace of this type. `Keyspace` is a released type that cannot gain
    /// a field.
    pub(crate) const fn marker(self) -> MergeFn {
        match self {
            Self::Set => marker_of_set,
            Self::Map => marker_of_map,
            Self::Counter => marker_of_counter,
        }
    }

    /// Continues the numbers of the consistency modes.
    pub(crate) const fn to_u8(self) -> u8 {
        match self {
            Self::Set => 5,
            Self::Map => 6,
            Self::Counter => 7,
        }
    }

    pub(crate) fn from_u8(byte: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|data_type| data_type.to_u8() == byte)
    }
}

// Each marker needs one address of its own, so it is not inlined into other crates, and its body differs from
// the others.

#[inline(never)]
fn marker_of_set(_: &[u8], _: &[u8]) -> Bytes {
    std::hint::black_box("set");
    unmerged()
}

#[inline(never)]
fn marker_of_map(_: &[u8], _: &[u8]) -> Bytes {
    std::hint::black_box("map");
    unmerged()
}

#[inline(never)]
fn marker_of_counter(_: &[u8], _: &[u8]) -> Bytes {
    std::hint::black_box("counter");
    unmerged()
}
