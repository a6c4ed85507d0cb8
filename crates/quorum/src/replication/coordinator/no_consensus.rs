//! Stands in for the proposer without the `consensus` feature. The node then has no consensus keyspace, so
//! only a stray reply leads here.

use quorate_storage::Key;

use super::pending::Pending;
use super::{Coordinator, UNEXPECTED};
use crate::replication::context::Ctx;
use crate::types::message::{Answer, Reply};
use crate::types::version::Ordinal;

pub(super) type Proposers = std::marker::PhantomData<()>;

impl Coordinator {
    pub(super) fn start_change(&mut self, cx: &mut Ctx, pending: Box<Pending>) {
        self.give_up(cx, pending);
    }

    pub(super) fn propose(&mut self, cx: &mut Ctx, pending: Box<Pending>) {
        self.give_up(cx, pending);
    }

    pub(super) fn acceptors_read(&mut self, cx: &mut Ctx, pending: Box<Pending>) {
        self.give_up(cx, pending);
    }

    pub(super) fn on_prepare(&mut self, cx: &mut Ctx, pending: Box<Pending>, reply: Reply, _: Answer) {
        self.drop_reply(cx, pending, reply, UNEXPECTED);
    }

    pub(super) fn on_accept(&mut self, cx: &mut Ctx, pending: Box<Pending>, reply: Reply, _: Answer) {
        self.drop_reply(cx, pending, reply, UNEXPECTED);
    }

    pub(super) fn outbid(&mut self, _: &mut Ctx, pending: Box<Pending>, _: Ordinal) {
        self.put(pending);
    }

    pub(super) fn release(&mut self, _: &mut Ctx, _: &Pending) {}

    pub(crate) fn forget_promise(&mut self, _: &Key) {}

    pub(super) fn has_room_for_purge(&self, _: &Ctx) -> bool {
        true
    }

    pub(super) fn accepted_late(&mut self, _: Reply) {}

    pub(super) fn purge_due(&mut self, _: &mut Ctx, _: u64) {}
}
