//! The client, configuration, tower and design.

/// [configuration]: crate::manual::configuration
///
#[doc = include_str!("../docs/client.md")]
pub mod client {}

/// [timeouts and cancellation]: crate::manual::tower#timeouts-and-cancellation
///
#[doc = include_str!("../docs/configuration.md")]
pub mod configuration {}

#[doc = include_str!("../docs/design.md")]
pub mod design {}

/// [client]: crate::manual::client
///
#[doc = include_str!("../docs/tower.md")]
pub mod tower {}
