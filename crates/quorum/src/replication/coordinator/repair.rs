//! Read repair. Concurrent reads that find the same difference share one repair.

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_storage::io::Urgency;

use super::background::purge_if_confirmed;
use super::pending::{Origin, Pending, Phase};
use super::read::{Found, durability};
use super::{Background, Coordinator, Effect, First};
use crate::replication::context::Ctx;
use crate::types::config::Repair;
use crate::types::io::Event;
use crate::types::keyspace::Manner;
use crate::types::level::Level;
use crate::types::message::{Ask, Body};
use crate::types::record::{Latest, Record};
use crate::types::session::Settled;

/// A blocking read repair.
#[derive(Clone, Debug)]
pub(super) struct Repairing {
    by: u64,
    level: Level,
    /// Reads that wait for it.
    waiting: Vec<u64>,
}

impl Coordinator {
    /// Repairs the stale replicas before or after the reply, as configured.
    pub(super) fn repair(&mut self, cx: &mut Ctx, mut pending: Box<Pending>, found: Found) {
        let Phase::Read { replies, .. } = &pending.phase else { return self.put(pending) };
        let Found { record: merged, bytes, digest: newest } = found;
        let behind: Vec<NodeId> =
            replies.iter().filter(|(_, reply)| reply.digest != newest).map(|(node, _)| *node).collect();
        match pending.origin {
            Origin::Background(Background::Rebuild) => {
                let record = (newest != 0).then(|| bytes.clone());
                self.effects.push_back(Effect::Rebuild { key: pending.key.clone(), record });
            }
            Origin::Background(Background::Cleanup) => {}
            Origin::Background(_) if merged.tombstone().is_some() => {
                purge_if_confirmed(cx, &pending, &behind, newest);
            }
            _ => {}
        }
        let has_it =
            |node: NodeId| replies.iter().any(|(known, reply)| *known == node && reply.digest == newest);
        let settled = if pending.session.is_some() {
            durability(cx, &pending.owners, has_it)
        } else {
            Settled::Somewhere
        };
        // A session with a full token repairs what it reads, so that it need not track it.
        let unsettled = settled < Settled::Quorum && pending.token_is_full();
        // A later read must not miss what this one returns: an expiry, or the entries that a removal will name.
        let is_monotonic = matches!(
            merged,
            Record::Crdt(_) | Record::LastWriter(Latest { value: None, expires: Some(_), .. })
        );
        let mode = if pending.manner == Manner::Register || unsettled || is_monotonic {
            Repair::Blocking
        } else {
            cx.config.repair
        };
        if behind.is_empty() || newest == 0 || mode == Repair::Off {
            return self.read_done(cx, pending, &merged, settled);
        }
        if mode == Repair::Background {
            self.repair_behind(cx, &pending, &behind, &bytes);
            return self.read_done(cx, pending, &merged, settled);
        }
        if let Some(repairing) = self.repairing.get_mut(&(pending.key.clone(), newest)) {
            if repairing.level == pending.level {
                repairing.waiting.push(pending.number);
                pending.phase = Phase::Joined { record: Box::new(merged) };
                return self.put(pending);
            }
        } else {
            let by = pending.number;
            let level = pending.level;
            let repairing = Repairing { by, level, waiting: Vec::new() };
            self.repairing.insert((pending.key.clone(), newest), repairing);
        }
        cx.event(Event::Repaired { key: pending.key.clone(), owners: behind.len() });
        let asks = pending.ask_those(cx, Ask::Write { record: bytes }, |node| !has_it(node));
        let earlier = pending.round.tally.clone();
        let current: Vec<NodeId> =
            replies.iter().map(|(node, _)| *node).filter(|node| has_it(*node)).collect();
        pending.phase = Phase::Repair { record: Box::new(merged), digest: newest };

        self.begin(cx, &mut pending, asks, First::Everyone);
        for node in current {
            pending.round.tally.carry(node, &earlier);
        }
        self.repair_met(cx, pending);
    }

    /// Finishes a blocking repair once the level holds the record.
    pub(super) fn repair_met(&mut self, cx: &mut Ctx, mut pending: Box<Pending>) {
        if !pending.round.tally.is_met() {
            return self.put(pending);
        }
        let acknowledged = |node: NodeId| pending.round.tally.has(node);
        let settled = durability(cx, &pending.owners, acknowledged);
        self.leave_repair(cx, &pending, Some(settled));
        let Phase::Repair { record, .. } = std::mem::replace(&mut pending.phase, Phase::Waiting) else {
            return;
        };
        self.read_done(cx, pending, &record, settled);
    }

    /// Ends a blocking repair. The reads that wait for it finish too, or restart if it failed.
    pub(super) fn leave_repair(&mut self, cx: &mut Ctx, pending: &Pending, settled: Option<Settled>) {
        let Phase::Repair { digest, .. } = pending.phase else { return };
        let place = (pending.key.clone(), digest);
        if self.repairing.get(&place).is_none_or(|repairing| repairing.by != pending.number) {
            return;
        }
        let waiting = self.repairing.remove(&place).map(|repairing| repairing.waiting);
        for number in waiting.into_iter().flatten() {
            let Some(mut joined) = self.take(number) else { continue };
            match (std::mem::replace(&mut joined.phase, Phase::Waiting), settled) {
                (Phase::Joined { record }, Some(settled)) => self.read_done(cx, joined, &record, settled),
                (Phase::Joined { .. }, None) => self.start_read(cx, joined),
                (phase, _) => {
                    joined.phase = phase;
                    self.put(joined);
                }
            }
        }
    }

    /// Sends the record to stale replicas without waiting, at most once per resend interval for a key.
    fn repair_behind(&mut self, cx: &mut Ctx, pending: &Pending, behind: &[NodeId], record: &Bytes) {
        let repairs = &mut self.repairs;
        if repairs.len() >= REPAIRS_MAX {
            repairs.retain(|_, until| *until > cx.now);
        }
        if repairs.len() >= REPAIRS_MAX || repairs.get(&pending.key).is_some_and(|until| *until > cx.now) {
            return;
        }
        repairs.insert(pending.key.clone(), cx.now + cx.config.resend_after);
        let call = cx.new_call();
        for node in behind {
            let key = pending.key.clone();
            let manner = pending.manner;
            let ask = Ask::Write { record: record.clone() };
            cx.send(*node, Body::Request { call, key, manner, ask }, Urgency::Normal);
        }
        cx.event(Event::Repaired { key: pending.key.clone(), owners: behind.len() });
    }
}

/// The maximum number of recently repaired keys. Beyond it, repair is left to later reads.
const REPAIRS_MAX: usize = 4096;
