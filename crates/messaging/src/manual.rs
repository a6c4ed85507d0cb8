//! Operations, design and NATS JetStream.

#[doc = include_str!("../docs/design.md")]
pub mod design {}

#[doc = include_str!("../docs/jetstream.md")]
pub mod jetstream {}

/// [compaction]: crate::manual::design#compaction
///
#[doc = include_str!("../docs/operations.md")]
#[cfg(feature = "wal")]
pub mod operations {}
