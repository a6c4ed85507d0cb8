//! Orders last-writer-wins writes by real time, whatever the clocks say.
//!
//! Of two writes whose levels overlap, the one that begins after the other was acknowledged wins or fails. It
//! needs a timestamp above the earlier write's, and each set of replicas that meets its level has one that
//! holds that timestamp or a later one.
//!
//! 1. The coordinator sends the write with a timestamp of its own clock. A replica that holds a later one
//!    does not store the write, and answers with that timestamp. That is no acknowledgement.
//! 2. If the acknowledgements meet the level, the write is done, in one round trip.
//! 3. If they meet it only together with the other answers, the coordinator sends the write once more, above
//!    the highest timestamp. A timestamp that is later still belongs to a concurrent write, so that answer
//!    acknowledges.
//!
//! A replica that is catching up after the loss of its disk may have forgotten the earlier write. Until the
//! order is known, its answer counts only once all replicas have answered.
//!
//! Between the two rounds, a client can read the write and overwrite it, and then sees it again. A session
//! rules that out, so its write asks for the timestamps first, and is sent only once.

use quorate_clocks::hybrid::HybridStamp;
use std::time::Duration;

use quorate_core::NodeId;

use super::pending::{Pending, Phase, empty_tally};
use super::round::Round;
use super::{Coordinator, First, UNEXPECTED};
use crate::replication::context::Ctx;
use crate::types::keyspace::Manner;
use crate::types::message::{Answer, Ask, Reply};
use crate::types::record::Record;

impl Pending {
    /// Whether the write must ask for the replicas' timestamps before it gets its own. A sloppy write does
    /// not if it expects too few answers.
    pub(super) fn needs_timestamps(&self, cx: &Ctx) -> bool {
        self.session.is_some()
            && !self.order.is_complete
            && (self.sloppy.is_none() || self.can_meet_level(cx, |node| !cx.is_suspected(node)))
    }

    /// Whether a replica's later timestamp can make the coordinator send this write once more.
    pub(super) fn may_write_again(&self) -> bool {
        matches!(self.phase, Phase::Write { .. }) && self.session.is_none() && !self.order.is_complete
    }

    /// Notes the answer of a replica that is catching up, and returns it as that of any other replica.
    pub(super) fn note_catching_up(&mut self, replica: NodeId, later: Option<HybridStamp>) -> Answer {
        let is_ordering = matches!(self.phase, Phase::Timestamps) || self.may_write_again();
        if is_ordering && self.sloppy.is_none() && !self.round.catching_up.contains(&replica) {
            self.round.catching_up.push(replica);
        }
        later.map_or(Answer::Done, |stamp| Answer::Later { stamp, held: Duration::ZERO })
    }

    /// Whether replicas that meet the level also have each earlier write of an overlapping level, as far as
    /// any replica still has that write.
    pub(super) fn covers_earlier_writes(&self, is_among: impl Fn(NodeId) -> bool) -> bool {
        let catching_up = &self.round.catching_up;
        catching_up.is_empty()
            || self.round.tally.shortfall(|node| is_among(node) && !catching_up.contains(&node)).is_none()
            || self.owners.sets().flatten().all(|replica| is_among(replica.node))
    }
}

impl Coordinator {
    /// Asks for the replicas' timestamps, by writing the empty record. That changes nothing, and each replica
    /// that has a record answers with its later timestamp.
    pub(super) fn ask_for_timestamps(&mut self, cx: &mut Ctx, mut pending: Box<Pending>) {
        let asks = pending.ask_all(cx, Ask::Write { record: Record::empty(Manner::LastWriter).encode() });
        pending.phase = Phase::Timestamps;
        self.begin(cx, &mut pending, asks, First::Everyone);
        self.put(pending);
    }

    pub(super) fn on_timestamp(
        &mut self,
        cx: &mut Ctx,
        mut pending: Box<Pending>,
        reply: Reply,
        answer: Answer,
    ) {
        match answer {
            Answer::Done => {}
            Answer::Later { stamp, .. } => pending.order.highest = pending.order.highest.max(stamp),
            _ => return self.drop_reply(cx, pending, reply, UNEXPECTED),
        }
        let is_complete =
            pending.acknowledge(reply) && pending.covers_earlier_writes(|node| pending.round.tally.has(node));
        if is_complete { self.write_above_highest(cx, pending) } else { self.put(pending) }
    }

    /// Sends the write with its final timestamp, once the replicas that have answered meet the level, or a
    /// sloppy write has stopped waiting for them.
    pub(super) fn write_above_highest(&mut self, cx: &mut Ctx, mut pending: Box<Pending>) {
        pending.order.is_complete = true;
        pending.maybe_written |= matches!(pending.phase, Phase::Write { .. });
        // Hinted handoff goes by the operation's number, and must not take a late reply to the last round for
        // an acknowledgement.
        self.remove(&pending);
        pending.timer = None;
        pending.number = cx.outbox.next_number();
        pending.phase = Phase::Waiting;
        pending.round = Round::new(empty_tally(cx, &pending.owners, pending.level), Vec::new());
        pending.fallbacks.clear();
        self.start_last_writer_wins(cx, pending);
    }
}

/// Whether the operation can go on beside a replica's later timestamp.
///
/// A write cannot if the timestamp is over `drift_max` ahead, because this node cannot issue a higher one. A
/// read repair needs none, and refuses only a timestamp from a broken clock.
pub(super) fn accepts_later(cx: &mut Ctx, pending: &Pending, stamp: HybridStamp) -> bool {
    if cx.is_implausible(stamp.time()) {
        return false;
    }
    matches!(pending.phase, Phase::Repair { .. }) || cx.clock.observe(cx.now, stamp).is_ok()
}
