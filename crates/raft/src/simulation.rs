//! What `quorate-harness` needs from this crate. Any release may change it.

#[cfg(all(feature = "driver", feature = "typed"))]
mod describe;

#[cfg(all(feature = "driver", feature = "typed"))]
pub use self::describe::{describe_answer, describe_message};
#[cfg(feature = "driver")]
pub use crate::node::feed::buffer::without_events;
pub use crate::types::state_machine::interceptor::Interceptor;
