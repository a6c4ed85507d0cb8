//! State transfer into a causal buffer.

use alloc::vec::Vec;

use quorate_core::StoreId;

use super::buffer::CausalBuffer;
use crate::vector::Retired;
use crate::{Dot, Error, VersionVector};

impl<T> CausalBuffer<T> {
    /// Skips ahead after a state transfer from a peer.
    ///
    /// Pass the peer's [`delivered`](Self::delivered) vector and [`retired`](Self::retired) list that match
    /// the application state you installed. This also works on a new node, or one that missed a compaction.
    /// Retirement marks in `delivered` are adopted, including one for this node's own actor.
    ///
    /// To give up on unrecoverable messages instead, pass a vector that covers them and an empty list.
    ///
    /// In both cases, buffered messages that `delivered` covers are discarded. Messages that depended only on
    /// covered ones become ready.
    ///
    /// # Errors
    ///
    /// - [`Error::TooManyReady`] if too many uncovered messages are ready. Poll them first.
    /// - [`Error::Retired`] if the state predates a local [`compact`](Self::compact).
    /// - [`Error::Retired`] if this buffer is [frozen](Self::freeze) and the state has more messages from a
    ///   retired actor. Compact first.
    /// - [`Error::Retired`] if this node accepted more messages from an actor than its final count in
    ///   `retired`. Restart from the peer's state alone, as a new actor.
    /// - [`Error::ActorReused`] or [`Error::TooManyActors`].
    #[doc(alias("state transfer"))]
    pub fn advance(&mut self, delivered: &VersionVector, retired: &Retired) -> Result<(), Error> {
        self.check_own(delivered)?;
        // A frozen buffer has reported the final counts of its retired actors, so those must not grow.
        if self.frozen {
            for (_, last, _) in delivered.beyond(&self.accepted, 0) {
                if self.accepted.is_retired(last.actor()) {
                    return Err(Error::Retired { actor: last.actor() });
                }
            }
        }
        let mut list = self.retired.clone();
        list.merge(retired)?;
        let advanced = |mine: &VersionVector| -> Result<VersionVector, Error> {
            let mut vector = mine.clone();
            retired.complete(&mut vector);
            vector.merge(delivered)?;
            list.compact(&mut vector)?;
            Ok(vector)
        };
        let accepted = advanced(&self.accepted)?;
        let mine = advanced(&self.delivered)?;
        self.install(accepted, mine, list, delivered)
    }

    /// Installs the vectors and the list. Discards messages that are covered or come from listed actors.
    pub(super) fn install(
        &mut self,
        accepted: VersionVector,
        delivered: VersionVector,
        retired: Retired,
        covered: &VersionVector,
    ) -> Result<(), Error> {
        self.check_actor_limit(&accepted, None)?;
        let stays = |dot: Dot| !covered.contains(dot) && !retired.contains(dot.actor());
        let limit = self.config.waiting_max;
        if self.ready.iter().filter(|message| stays(message.dot)).count() >= limit {
            return Err(Error::TooManyReady { limit });
        }
        self.ready.retain(|message| stays(message.dot));
        self.retain_waiting(stays);
        self.accepted = accepted;
        self.delivered = delivered;
        self.retired = retired;
        let actors: Vec<StoreId> = self.dependents.keys().copied().collect();
        self.wake(actors);
        Ok(())
    }

    /// Discards the waiting messages that `stays` rejects, and their dependency records.
    pub(super) fn retain_waiting(&mut self, stays: impl Fn(Dot) -> bool) {
        self.waiting.retain(|dot, _| stays(*dot));
        self.dependents.retain(|_, queue| {
            queue.retain(|dependency| stays(dependency.message));
            !queue.is_empty()
        });
    }
}
