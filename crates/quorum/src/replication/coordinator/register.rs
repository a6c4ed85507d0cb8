//! The first round of a write to a linearizable register (ABD: Attiya, Bar-Noy and Dolev 1995).
//!
//! The coordinator asks a quorum for their tags, and [writes](Coordinator::write) the value under a higher
//! tag. That quorum intersects the quorum of each completed write, so the new value supersedes them all. The
//! other half of the algorithm is in [`read_repair`](super::read_repair): a read writes its result back to a
//! quorum before it returns.

use super::pending::{Pending, Phase};
use super::{Coordinator, First, UNEXPECTED};
use crate::replication::context::Ctx;
use crate::types::message::{Answer, Ask, Reply};
use crate::types::operation::{Action, Context};
use crate::types::record::{Record, Tagged};

impl Coordinator {
    /// Starts a register write by reading the highest tag, or an update by asking for tickets.
    pub(super) fn start_tag(&mut self, cx: &mut Ctx, mut pending: Box<Pending>) {
        pending.updating = Default::default();
        let asks = pending.ask_all(cx, Ask::Tag);
        pending.phase = Phase::Tag;
        self.begin(cx, &mut pending, asks, First::Everyone);
        self.put(pending);
    }

    pub(super) fn on_tag(&mut self, cx: &mut Ctx, mut pending: Box<Pending>, reply: Reply, answer: Answer) {
        if pending.is_update(cx) {
            return self.on_ticket(cx, pending, reply, answer);
        }
        let Answer::Tag(tag) = answer else {
            return self.drop_reply(cx, pending, reply, UNEXPECTED);
        };
        if !cx.ordinals.observe(tag) {
            return self.drop_reply(cx, pending, reply, "register tag out of range");
        }
        if !pending.acknowledge(reply) {
            return self.put(pending);
        }
        let Action::WriteRegister { value } = &pending.action else { return self.put(pending) };
        // The clock of ordinals has observed all tags of the quorum, so the next one is above them.
        match cx.ordinals.next() {
            Some(tag) => {
                let deleted = cx.deletion_time(value.as_ref());
                let record = Record::Register(Tagged { tag, value: value.clone(), deleted }).encode();
                self.write(cx, pending, record, Context::default(), None);
            }
            None => self.await_reservation(pending),
        }
    }
}
