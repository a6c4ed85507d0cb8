//! The brokers, operations, design and NATS JetStream.

#[doc = include_str!("../docs/brokers.md")]
pub mod brokers {}

#[doc = include_str!("../docs/design.md")]
pub mod design {}

#[doc = include_str!("../docs/jetstream.md")]
pub mod jetstream {}

#[doc = include_str!("../docs/operations.md")]
#[cfg(feature = "wal")]
pub mod operations {}
