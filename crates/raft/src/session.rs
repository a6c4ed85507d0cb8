//! Client sessions: exactly-once commands, and tokens for sequential reads.

#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
pub use crate::node::Session;
pub use crate::types::read_token::{ParseTokenError, ReadToken};
pub use crate::types::session_id::SessionId;
