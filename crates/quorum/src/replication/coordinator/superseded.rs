//! Repeats a last-writer-wins write with a new timestamp when a slow clock would make it lose to an earlier
//! write.
//!
//! A replica that holds a later timestamp answers with it, and with how long it has held that value. If the
//! value was there before the write was sent, the write is the later one in real time and should win. The
//! coordinator then repeats it, at most once, with a timestamp above the stored one.

use std::time::Duration;

use quorate_causality::HybridStamp;
use quorate_core::{NodeId, Time};

use super::Coordinator;
use super::pending::{Pending, Phase};
use crate::replication::context::Ctx;
use crate::types::operation::{Context, Seen};

/// The replicas that answered a write with a later value.
#[derive(Clone, Debug, Default)]
pub(super) struct Superseded {
    /// When the write was first sent.
    pub(super) sent: Option<Time>,
    /// The replicas whose value arrived before that time.
    pub(super) owners: Vec<NodeId>,
    /// The replicas whose value has a timestamp of the same millisecond, and may have arrived before or
    /// after.
    pub(super) tied: Vec<NodeId>,
    /// Whether the write has its second timestamp. Any later value has arrived since.
    is_final: bool,
    /// Whether the level is met, and the write waits briefly for the other replicas' answers.
    pub(super) is_awaited: bool,
}

/// What happens to a write that has met its level.
pub(super) enum Verdict {
    /// The write is done.
    Stands,
    /// The result depends on the remaining replicas.
    Awaits,
    /// The write is repeated with a new timestamp.
    Again,
}

impl Coordinator {
    /// Repeats the write with a later timestamp.
    pub(super) fn stamp_again(&mut self, cx: &mut Ctx, mut pending: Box<Pending>) {
        pending.remember_attempt();
        pending.maybe_written = true;
        pending.superseded = Superseded { is_final: true, ..Superseded::default() };
        // Replies to the first round do not count for the second.
        self.remove(&pending);
        pending.timer = None;
        pending.number = cx.outbox.next_number();
        pending.fallbacks.clear();
        self.start_last_writer_wins(cx, pending);
    }
}

/// Records that a replica has a later value. If that arrived after this write was sent, it is concurrent or
/// later, and wins.
pub(super) fn note_superseded(
    cx: &mut Ctx,
    pending: &mut Pending,
    from: NodeId,
    stamp: HybridStamp,
    held: Duration,
) {
    if pending.superseded.is_final {
        return;
    }
    let Some(sent) = pending.superseded.sent else { return };
    // Within a millisecond, timestamps are ordered by their counters, which says nothing about real time.
    let is_tie = matches!(
        &pending.phase,
        Phase::Write { context: Context { seen: Seen::Stamp(own), .. }, .. } if own.hybrid.time() == stamp.time()
    );
    if held > cx.now.since(sent) && cx.clock.observe(cx.now, stamp).is_ok() {
        pending.superseded.owners.push(from);
    } else if is_tie && !pending.maybe_written && cx.clock.observe(cx.now, stamp).is_ok() {
        pending.superseded.tied.push(from);
    }
}

/// Decides whether a write that has met its level is done.
pub(super) fn verdict(cx: &Ctx, pending: &Pending) -> Verdict {
    let earlier = &pending.superseded.owners;
    let has_it = |node: NodeId| pending.round.tally.has(node) && !earlier.contains(&node);
    // The write stands if the replicas that have really stored it meet the level alone.
    if earlier.is_empty() || (pending.sloppy.is_none() && pending.round.tally.shortfall(has_it).is_none()) {
        return break_tie(cx, pending);
    }
    if pending.session.is_none() {
        return Verdict::Again;
    }
    // If a replica has stored the write, another session may have read it there and overwritten it. A repeat
    // would make it reappear to that session.
    let owners = pending.owners.all();
    if owners.iter().any(|member| has_it(member.node)) {
        Verdict::Stands
    } else if owners.iter().all(|member| earlier.contains(&member.node)) {
        Verdict::Again
    } else {
        Verdict::Awaits
    }
}

/// Repeats a tied write only if no replica stored it. Otherwise the other writer may have read it.
fn break_tie(cx: &Ctx, pending: &Pending) -> Verdict {
    let Superseded { owners: earlier, tied, .. } = &pending.superseded;
    if tied.is_empty() || pending.sloppy.is_some() {
        return Verdict::Stands;
    }
    let mut others = pending.owners.all();
    others.retain(|member| !tied.contains(&member.node) && !earlier.contains(&member.node));
    let is_down = |node| cx.is_suspected(node) || !cx.silence(node).is_zero();
    if others.is_empty() {
        Verdict::Again
    } else if others.iter().any(|member| pending.round.tally.has(member.node) || is_down(member.node)) {
        Verdict::Stands
    } else {
        Verdict::Awaits
    }
}
