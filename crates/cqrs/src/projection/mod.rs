//! Read models, and the task that keeps them up to date.

use async_trait::async_trait;

use crate::store::Availability;
use crate::{Checkpoint, Commit, Error};

mod memory;
mod projector;
mod versions;

pub use memory::MemoryView;
pub use projector::Projector;

/// A read model with a checkpoint, which a [`Projector`] feeds with commits in position order.
///
/// Implement it for a database of your own. [`MemoryView`] and `sqlite::View` are ready-made.
#[async_trait]
#[doc(alias("read model", "materialized view"))]
pub trait Projection: Send + 'static {
    /// Returns the stored checkpoint, or the default if there is none.
    async fn checkpoint(&mut self) -> Result<Checkpoint, Error>;

    /// Applies the commits that follow `after`, and stores the [checkpoint](Commit::checkpoint) of the last
    /// one **in the same transaction**. There is at least one commit.
    ///
    /// If the stored checkpoint is no longer `after`, another process has changed the view: do nothing and
    /// return `Ok`.
    async fn apply(&mut self, after: Checkpoint, commits: &[Commit]) -> Result<(), Error>;

    /// Empties the view and resets its checkpoint, in one transaction.
    async fn reset(&mut self) -> Result<(), Error>;

    /// Reports outages of what the projection writes to, so that an idle projector's health shows them. By
    /// default, it reports nothing.
    fn availability(&self) -> Availability {
        Box::pin(futures_util::stream::empty())
    }
}
