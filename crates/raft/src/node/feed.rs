//! The events that a node has applied, kept for subscribers.

#[cfg_attr(not(feature = "typed"), allow(dead_code))]
pub(crate) mod buffer;
#[cfg_attr(not(feature = "typed"), allow(dead_code))]
pub(crate) mod emitted;
#[cfg_attr(not(feature = "typed"), allow(dead_code))]
pub(crate) mod key_set;
mod keys;
#[cfg(feature = "typed")]
mod source;
#[cfg_attr(not(feature = "typed"), allow(dead_code))]
mod waiters;

pub use self::keys::Keys;
#[cfg(feature = "typed")]
pub use self::source::Source;
