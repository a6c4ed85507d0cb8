//! Updates a set, map or counter at most once.
//!
//! 1. The coordinator asks the replicas for [tickets](crate::replication::replica::Ticket), until the level
//!    is met. A failure up to here has no effect, and a replica that is dead or has overdue storage is never
//!    chosen.
//! 2. One replica that has answered applies the update. Unlike a causal write, it goes to no second replica
//!    while the first may have applied it.
//! 3. The coordinator sends the resulting record to the other replicas.
//! 4. If the key has moved away from the applying replica meanwhile, the coordinator
//!    [confirms](Coordinator::confirm_update) the update.

use bytes::{BufMut, Bytes, BytesMut};

use super::pending::{Pending, Phase};
use super::progress::{Applier, Unconfirmed};
use super::{Coordinator, First, MALFORMED, UNEXPECTED};
use crate::replication::context::Ctx;
use crate::replication::replica::Ticket;
use crate::types::error::{Error, Refusal};
use crate::types::message::{Answer, Ask, Reply};
use crate::types::operation::{Action, Context, Done};
use crate::types::record::{Record, Takeover};

impl Coordinator {
    pub(super) fn on_ticket(
        &mut self,
        cx: &mut Ctx,
        mut pending: Box<Pending>,
        reply: Reply,
        answer: Answer,
    ) {
        let Some(ticket) = Ticket::from_answer(&answer) else {
            return self.drop_reply(cx, pending, reply, UNEXPECTED);
        };
        pending.updating.tickets.push((reply.from, ticket));
        if !pending.acknowledge(reply) {
            return self.put(pending);
        }
        let Pending { round, owners, updating, .. } = &mut *pending;
        // A joining replica may lack the record, and so its generation.
        updating.tickets.retain(|(node, _)| owners.has_current(*node));
        updating.tickets.sort_by_key(|(node, _)| round.entries.iter().position(|entry| entry.node == *node));
        self.ask_to_apply(cx, pending);
    }

    /// Sends the update to the preferred replica among those that have issued a ticket.
    fn ask_to_apply(&mut self, cx: &mut Ctx, mut pending: Box<Pending>) {
        let (Some(&(node, ticket)), Action::Put { value: Some(update), .. }) =
            (pending.updating.tickets.first(), &pending.action)
        else {
            return self.put(pending);
        };
        assert!(!pending.maybe_written, "an update that may have been applied goes to no other replica");
        pending.updating.tickets.retain(|(other, _)| *other != node);
        let mut value = BytesMut::with_capacity(Ticket::BYTES + update.len());
        ticket.encode(&mut value);
        value.put_slice(update);
        let ask = Ask::Mint {
            context: Box::default(),
            writes: Vec::new(),
            value: Some(value.freeze()),
            dependencies: Default::default(),
            is_doubled: false,
        };
        let asks = pending.ask_those(cx, ask, |replica| replica == node);
        pending.updating.applier = Some(Applier { node, store: cx.roster.known(node) });
        pending.phase = Phase::Mint;
        self.begin(cx, &mut pending, asks, First::One);
        self.put(pending);
    }

    pub(super) fn on_updated(
        &mut self,
        cx: &mut Ctx,
        mut pending: Box<Pending>,
        reply: Reply,
        record: Bytes,
    ) {
        if !matches!(Record::decode(&record), Ok(Record::Crdt(_))) {
            return self.drop_reply(cx, pending, reply, MALFORMED);
        }
        pending.maybe_written = true;
        self.write(cx, pending, record, Context::default(), Some(reply));
    }

    pub(super) fn update_refused(&mut self, cx: &mut Ctx, mut pending: Box<Pending>, refusal: Refusal) {
        // The replica remembers these refusals for as long as the ticket is valid, so it applies no copy of
        // the request.
        let has_moved = matches!(
            refusal,
            Refusal::StaleView | Refusal::OwnerBehind | Refusal::StaleRoster | Refusal::NotOwner
        );
        pending.maybe_written &= !has_moved;
        // The ticket has expired, so the replica cannot tell whether it has applied a copy of the request.
        pending.maybe_written |= refusal == Refusal::Changed;
        // The replica has refused the only request that was sent, so the update cannot count twice.
        if refusal == Refusal::Damaged && !pending.maybe_written && !pending.updating.tickets.is_empty() {
            return self.ask_to_apply(cx, pending);
        }
        if pending.maybe_written || (refusal.is_final() && !has_moved) {
            return self.give_up(cx, pending);
        }
        pending.phase = Phase::Pause { until: cx.now + cx.config.resend_after };
        self.put(pending);
    }

    /// Reads the key of an update that has [lost its applier](Pending::has_lost_applier).
    ///
    /// A compaction without the applier may have read the other replicas before they had the update, and
    /// would then drop it.
    pub(super) fn confirm_update(
        &mut self,
        cx: &mut Ctx,
        mut pending: Box<Pending>,
        record: Bytes,
        done: Done,
    ) {
        pending.updating.unconfirmed = Some(Box::new(Unconfirmed { record, done }));
        self.start_read(cx, pending);
    }
}

impl Unconfirmed {
    /// The update is safe if a replica holds it and is still in its generation. A compaction of that
    /// generation has then yet to read that replica.
    pub(super) fn result(self, found: &Record, needed: usize) -> Result<Done, Error> {
        let written = Record::decode(&self.record);
        let is_safe = match (found, &written) {
            (Record::Crdt(ours), Ok(written @ Record::Crdt(theirs))) => {
                let is_held = found.clone().merge(written, Takeover::Whole) == Ok(false);
                is_held && ours.generation() == theirs.generation()
            }
            _ => false,
        };
        if is_safe { Ok(self.done) } else { Err(Error::Indeterminate { acked: 0, needed }) }
    }
}

impl Pending {
    pub(super) fn is_update(&self, cx: &Ctx) -> bool {
        matches!(self.action, Action::Put { .. }) && cx.data_type_of(self.key.keyspace).is_some()
    }

    /// Whether the replica that has applied this update has since left the key's replicas, or has lost its
    /// disk.
    pub(super) fn has_lost_applier(&self, cx: &Ctx) -> bool {
        self.updating.applier.as_ref().is_some_and(|Applier { node, store }| {
            !self.owners.has_current(*node) || cx.roster.known(*node) != *store
        })
    }
}

#[cfg(test)]
mod tests {
    use quorate_core::{StoreId, Time};

    use super::*;
    use crate::types::crdt::{State, Update};

    #[test]
    fn an_update_is_confirmed_only_by_a_replica_that_holds_it_in_its_generation() {
        let mut written = State::default();
        written.apply(&Update::increment(1), StoreId::new(1), 0, Time::ZERO).unwrap();
        let record = Record::Crdt(Box::new(written.clone())).encode();
        let result = |found: &State| {
            let update = Unconfirmed { record: record.clone(), done: Done::Set };
            update.result(&Record::Crdt(Box::new(found.clone())), 2)
        };
        let unknown = Err(Error::Indeterminate { acked: 0, needed: 2 });
        assert_eq!(result(&State::default()), unknown);

        let mut found = written;
        found.apply(&Update::increment(5), StoreId::new(2), 0, Time::ZERO).unwrap();
        assert_eq!(result(&found), Ok(Done::Set));
        found.start_generation();
        assert_eq!(result(&found), unknown);
    }
}
