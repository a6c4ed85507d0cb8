//! Updates a set, map or counter at most once.
//!
//! 1. The coordinator asks the replicas for [tickets](crate::replication::replica::Ticket), until the level is met. A failure up to here
//!    has no effect, and a dead replica is never chosen.
//! 2. One replica that has answered applies the update. Unlike a causal write, it goes to no second replica while the first
//!    may have applied it.
//! 3. The coordinator sends the resulting record to the other replicas.

use bytes::{BufMut, Bytes, BytesMut};
use quorate_core::{NodeId, StoreId};

use super::pending::{Pending, Phase};
use super::{Coordinator, First, MALFORMED, UNEXPECTED};
use crate::replication::context::Ctx;
use crate::replication::replica::Ticket;
use crate::types::error::{Error, Refusal};
use crate::types::message::{Answer, Ask, Reply};
use crate::types::operation::{Action, Context};
use crate::types::record::Record;

/// How far an update has come.
#[derive(Clone, Debug, Default)]
pub(super) struct Updating {
    /// The tickets that have not been used. Once the level is met, they are in the order of preference.
    tickets: Vec<(NodeId, Ticket)>,
    applier: Option<Applier>,
}

/// The replica that was asked to apply the update.
#[derive(Clone, Debug)]
struct Applier {
    node: NodeId,
    /// Its entry in the roster at that time.
    store: Option<(u32, StoreId)>,
}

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
        // The ticket has expired, so the replica cannot tell whether it has applied a copy of the request.
        pending.maybe_written |= refusal == Refusal::Changed;
        // The replica has refused the only request that was sent, so the update cannot count twice.
        if refusal == Refusal::Damaged && !pending.maybe_written && !pending.updating.tickets.is_empty() {
            return self.ask_to_apply(cx, pending);
        }
        if pending.maybe_written || refusal.is_final() {
            return self.give_up(cx, pending);
        }
        pending.phase = Phase::Pause { until: cx.now + cx.config.resend_after };
        self.put(pending);
    }
}

impl Pending {
    pub(super) fn is_update(&self, cx: &Ctx) -> bool {
        matches!(self.action, Action::Put { .. }) && cx.data_type_of(self.key.keyspace).is_some()
    }

    /// Fails an update whose applier has since left or lost its disk. A compaction without that replica may have passed
    /// the update's generation, and the other replicas would then acknowledge the record but drop the update.
    pub(super) fn check_applier(&self, cx: &Ctx) -> Result<(), Error> {
        match &self.updating.applier {
            Some(Applier { node, store })
                if !self.owners.has_current(*node) || cx.roster.known(*node) != *store =>
            {
                Err(Error::Indeterminate { acked: 0, needed: self.round.tally.standing().needed })
            }
            _ => Ok(()),
        }
    }
}
