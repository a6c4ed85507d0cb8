//! The client, configuration, tower and design.

#[doc = include_str!("../docs/client.md")]
pub mod client {}

#[doc = include_str!("../docs/configuration.md")]
pub mod configuration {}

#[doc = include_str!("../docs/design.md")]
pub mod design {}

#[doc = include_str!("../docs/tower.md")]
pub mod tower {}
