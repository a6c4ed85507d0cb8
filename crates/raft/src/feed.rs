//! The change feed: events that `apply` emits, for subscribers on any member and on remote clients.
//!
//! The [manual](crate::manual::change_feed) has an example, the guarantees and the limits.

pub use crate::node::feed::Keys;
#[cfg(feature = "typed")]
#[cfg_attr(docsrs, doc(cfg(feature = "typed")))]
pub use crate::{
    client::feed::{Batch, FeedError, Subscription},
    node::feed::Source,
};
