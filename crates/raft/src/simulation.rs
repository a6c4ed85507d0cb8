//! What `quorate-harness` and the tests of the engine need from this crate. Any release may change it.

#[cfg(all(feature = "driver", feature = "typed"))]
mod describe;

#[cfg(all(feature = "driver", feature = "typed"))]
pub use self::describe::{describe_answer, describe_message};
#[cfg(feature = "driver")]
pub use crate::node::feed::emitted::without_events;
pub use crate::types::state_machine::interceptor::Interceptor;

use crate::engine::Input;
use crate::engine::tasks::Completion;
use crate::storage::EntryId;

/// Answers `Output::TakeSnapshot` for a driver that has no applier, and stores `data` as it is.
pub fn snapshot_taken(last: EntryId, data: bytes::Bytes) -> Input {
    let bytes = data.len() as u64;
    Completion::Taken { last, data, bytes }.into()
}
