//! Session guarantees, tracked in a token of at most 16 keys.

#[cfg(feature = "driver")]
pub use crate::store::Session;
pub use crate::types::session::Token;
