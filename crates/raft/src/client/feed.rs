//! Subscriptions to the change feed, of a remote server or of the local node.

mod error;
mod member;
mod queue;
pub(crate) mod streams;
mod subscription;

pub use self::error::FeedError;
pub use self::subscription::{Batch, Subscription};
