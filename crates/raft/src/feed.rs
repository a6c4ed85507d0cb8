//! The change feed: events that `apply` emits, for subscribers on any member and on remote clients.
//!
//! The [manual](crate::manual::change_feed) has an example, the guarantees and the limits.

#[cfg_attr(not(feature = "typed"), allow(dead_code))]
pub(crate) mod buffer;
#[cfg_attr(not(feature = "typed"), allow(dead_code))]
pub(crate) mod key_set;
mod keys;
#[cfg(feature = "typed")]
mod queue;
#[cfg(feature = "typed")]
mod source;
#[cfg(feature = "typed")]
pub(crate) mod streams;
#[cfg(feature = "typed")]
mod subscription;

pub use self::keys::Keys;
#[cfg(feature = "typed")]
#[cfg_attr(docsrs, doc(cfg(feature = "typed")))]
pub use self::{
    source::Source,
    subscription::{Batch, FeedError, Subscription},
};
