//! Actors that leave the group.

use alloc::collections::BTreeSet;

use quorate_core::StoreId;

use super::buffer::CausalBuffer;
use crate::vector::Retired;
use crate::{Error, VersionVector};

impl<T> CausalBuffer<T> {
    /// Permanently marks `actor` as having left, and returns the number of its broadcasts
    /// [`delivered`](Self::delivered) so far.
    ///
    /// Its in-flight broadcasts are still delivered until [`freeze`](Self::freeze). Its entry counts towards
    /// the actor limit until [`compact`](Self::compact).
    ///
    /// Each node must call this itself, for example when it delivers the decision to remove the member.
    /// Outgoing clocks carry the mark, but receivers ignore it, so that a message cannot retire an actor.
    /// Only [`advance`](Self::advance) adopts a peer's marks.
    ///
    /// # Errors
    ///
    /// [`Error::TooManyActors`] if the actor is unknown and the buffer is at its actor limit.
    pub fn retire(&mut self, actor: StoreId) -> Result<u64, Error> {
        // This actor was already dropped, so all members have marked it.
        if self.retired.contains(actor) {
            return Ok(0);
        }
        let mut accepted = self.accepted.clone();
        accepted.retire(actor)?;
        self.check_actor_limit(&accepted, None)?;
        let mut delivered = self.delivered.clone();
        let count = delivered.retire(actor)?;
        self.accepted = accepted;
        self.delivered = delivered;
        Ok(count)
    }

    /// Stops accepting messages from retired actors until [`compact`](Self::compact), and returns the vector
    /// for [`Retired::settle`].
    ///
    /// Waiting messages from retired actors are discarded. Other actors are unaffected.
    ///
    /// Persist the vector before sending it to the coordinator. A node that restarts or joins while the group
    /// is frozen must freeze before it receives anything. A node that joins before the list is settled must
    /// also send its vector.
    ///
    /// # Errors
    ///
    /// [`Error::ActorInUse`] if a message from a retired actor is ready. Poll it first.
    pub fn freeze(&mut self) -> Result<&VersionVector, Error> {
        self.check_none_ready(|actor| self.accepted.is_retired(actor))?;
        let accepted = self.accepted.clone();
        self.retain_waiting(|dot| !accepted.is_retired(dot.actor()));
        self.frozen = true;
        Ok(&self.delivered)
    }

    /// Prunes the entries of [settled](Retired::settle) actors, unfreezes the buffer and returns the number
    /// pruned.
    ///
    /// Any list unfreezes the buffer, so do not apply a late list from an earlier round during a new round.
    ///
    /// Afterwards, dependencies on these actors count as met. Their waiting messages are discarded and new
    /// ones are rejected. Persist [`retired`](Self::retired) with the delivered vector, and pass it to this
    /// method after [`resume`](Self::resume).
    ///
    /// # Errors
    ///
    /// - [`Error::ActorInUse`] if a message from a listed actor is ready, or [`Error::TooManyReady`] if the
    ///   ready queue is full. Poll first.
    /// - [`Error::Retired`] if a listed actor is active here or has a different count. This node missed the
    ///   round and must [`advance`](Self::advance) to a peer's state.
    /// - [`Error::TooManyActors`] if the list would exceed its limit.
    pub fn compact(&mut self, retired: &Retired) -> Result<usize, Error> {
        self.check_none_ready(|actor| retired.contains(actor))?;
        let mut accepted = self.accepted.clone();
        let mut delivered = self.delivered.clone();
        let dropped = retired.compact(&mut accepted)?;
        retired.compact(&mut delivered)?;
        let mut list = self.retired.clone();
        list.merge(retired)?;
        self.install(accepted, delivered, list, &VersionVector::new())?;
        self.frozen = false;
        Ok(dropped)
    }

    fn check_none_ready(&self, is_leaving: impl Fn(StoreId) -> bool) -> Result<(), Error> {
        for message in &self.ready {
            let actor = message.dot.actor();
            if is_leaving(actor) {
                return Err(Error::ActorInUse { actor });
            }
        }
        Ok(())
    }

    /// The actors whose entries were pruned by [`compact`](Self::compact) or [`advance`](Self::advance).
    pub const fn retired(&self) -> &Retired {
        &self.retired
    }

    /// Checks that `accepted`, `sender` and the senders of waiting messages fit the actor limit. Counting
    /// them on arrival means that no message has to be dropped when it becomes ready.
    pub(super) fn check_actor_limit(
        &self,
        accepted: &VersionVector,
        sender: Option<StoreId>,
    ) -> Result<(), Error> {
        let limit = self.config.actors_max;
        if accepted.len() + self.waiting.len() < limit {
            return Ok(());
        }
        let senders = self.waiting.keys().map(|dot| dot.actor()).chain(sender);
        let absent = senders.filter(|actor| !accepted.has_entry(*actor));
        let coming = absent.collect::<BTreeSet<StoreId>>().len();
        if accepted.len() + coming <= limit { Ok(()) } else { Err(Error::TooManyActors { limit }) }
    }
}
