//! Sets, maps and counters that any replica can change, also during a partition (CRDTs).
//!
//! | Keyspace | Handle | Each key holds |
//! |---|---|---|
//! | [`Keyspace::SET`](crate::Keyspace::SET) | `Set` | an observed-remove set, which is read as [`Members`] |
//! | [`Keyspace::MAP`](crate::Keyspace::MAP) | `Map` | an observed-remove map, which is read as [`Fields`] |
//! | [`Keyspace::COUNTER`](crate::Keyspace::COUNTER) | `Counter` | a signed counter |
//!
//! The [manual](crate::manual::data_types) has examples, the guarantees and the size of the metadata. A
//! driver of the sans-IO node uses [`Update`] in place of the handles.

#[cfg(feature = "driver")]
pub use crate::store::crdt::{Counter, Map, Set};
pub use crate::types::crdt::{Fields, Members, Update, count_from_bytes};
