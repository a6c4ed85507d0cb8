//! Subscribing to the change feed on a member.

use std::sync::Arc;

use super::Node;
use crate::entry::Index;
use crate::error::ReadError;
use crate::feed::streams::{Origin, Streams};
use crate::feed::{Source, Subscription};
use crate::read_token::ReadToken;
use crate::state_machine::StateMachine;

impl<S: StateMachine + Source> Node<S> {
    /// Follows this node's [change feed](crate::manual::change_feed) from a log index, inclusive.
    #[doc(alias("watch", "change feed"))]
    pub fn subscribe(&self, from: Index) -> Subscription<S::Event> {
        Subscription::new(Streams::new(Origin::Member(Arc::clone(&self.0.feed))), from, ReadToken::default())
    }

    /// Runs a linearizable [`read`](Node::read), and subscribes to exactly the events that follow the state that it
    /// saw. Use it to start, and again after a gap.
    ///
    /// # Cancel safety
    ///
    /// As for [`read`](Node::read).
    ///
    /// # Errors
    ///
    /// As for [`read`](Node::read).
    #[doc(alias("resynchronize", "list and watch"))]
    pub async fn read_and_subscribe<R: Send + 'static>(
        &self,
        read: impl FnOnce(&S) -> R + Send + 'static,
    ) -> Result<(R, Subscription<S::Event>), ReadError> {
        let feed = Arc::clone(&self.0.feed);
        let (seen, applied) = self.read(move |state| (read(state), feed.applied())).await?;
        Ok((seen, self.subscribe(applied + 1)))
    }
}
