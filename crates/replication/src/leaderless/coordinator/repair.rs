//! Read repair. Concurrent reads that find the same difference share one repair.

use bytes::Bytes;
use quorate_core::NodeId;

use super::First;
use super::pending::{Origin, Pending, Phase};
use super::read::Found;
use crate::io::Urgency;
use crate::leaderless::config::Repair;
use crate::leaderless::io::Event;
use crate::leaderless::level::Level;
use crate::leaderless::message::{Ask, Body};
use crate::leaderless::node::Node;
use crate::leaderless::operation::Errand;
use crate::leaderless::replica::Job;
use crate::leaderless::session::Settled;
use crate::manner::Manner;

/// A read that brings owners up to date before it is answered.
#[derive(Clone, Debug)]
pub(super) struct Repairing {
    by: u64,
    level: Level,
    /// Reads that wait for it.
    waiting: Vec<u64>,
}

impl Node {
    /// Brings owners up to date that turned out to be behind, before or after the answer, or not at all.
    pub(super) fn repair(&mut self, mut pending: Box<Pending>, found: Found) {
        let Phase::Read { replies, .. } = &pending.phase else { return self.coordinator.put(pending) };
        let Found { record: merged, bytes, digest: newest } = found;
        let behind: Vec<NodeId> =
            replies.iter().filter(|(_, reply)| reply.digest != newest).map(|(node, _)| *node).collect();
        match pending.origin {
            Origin::Errand(Errand::Rebuild) => {
                let record = (newest != 0).then(|| bytes.clone());
                self.work(pending.key.clone(), Job::Rebuild { record });
            }
            Origin::Errand(_) if merged.tombstone().is_some() => {
                self.purge_confirmed(&pending, &behind, newest);
            }
            _ => {}
        }
        let has_it =
            |node: NodeId| replies.iter().any(|(known, reply)| *known == node && reply.digest == newest);
        let settled = if pending.session.is_some() {
            self.settled(&pending.owners, has_it)
        } else {
            Settled::Somewhere
        };
        // A session that can't remember more has what it reads settled instead.
        let unsettled = settled < Settled::Quorum && self.token_is_full(&pending);
        let mode = if pending.manner == Manner::Register || unsettled {
            Repair::Blocking
        } else {
            self.config.repair
        };
        if behind.is_empty() || newest == 0 || mode == Repair::Off {
            return self.read_done(pending, &merged, settled);
        }
        if mode == Repair::Background {
            self.repair_behind(&pending, &behind, &bytes);
            return self.read_done(pending, &merged, settled);
        }
        if let Some(repairing) = self.coordinator.repairing.get_mut(&(pending.key.clone(), newest)) {
            if repairing.level == pending.level {
                repairing.waiting.push(pending.number);
                pending.phase = Phase::Joined { record: Box::new(merged) };
                return self.coordinator.put(pending);
            }
        } else {
            let (by, level) = (pending.number, pending.level);
            let repairing = Repairing { by, level, waiting: Vec::new() };
            self.coordinator.repairing.insert((pending.key.clone(), newest), repairing);
        }
        self.event(Event::Repaired { key: pending.key.clone(), owners: behind.len() });
        let owners = self.in_order(&pending);
        let writers = owners.into_iter().filter(|node| !has_it(*node));
        let asks: Vec<_> = writers.map(|node| (node, Ask::Write { record: bytes.clone() })).collect();
        let earlier = pending.round.tally.clone();
        let current: Vec<NodeId> =
            replies.iter().map(|(node, _)| *node).filter(|node| has_it(*node)).collect();
        pending.phase = Phase::Repair { record: Box::new(merged), digest: newest };
        let level = if pending.manner == Manner::Register { Level::QUORUM } else { pending.level };
        self.begin(&mut pending, asks, level, First::Everyone);
        for node in current {
            pending.round.tally.carry(node, &earlier);
        }
        self.repair_met(pending);
    }

    /// A blocking repair: as many as the level have what is about to be answered.
    pub(super) fn repair_met(&mut self, mut pending: Box<Pending>) {
        if !pending.round.tally.is_met() {
            return self.coordinator.put(pending);
        }
        let acknowledged = |node: NodeId| pending.round.tally.has(node);
        let settled = self.settled(&pending.owners, acknowledged);
        self.leave_repair(&pending, Some(settled));
        let Phase::Repair { record, .. } = std::mem::replace(&mut pending.phase, Phase::Waiting) else {
            return;
        };
        self.read_done(pending, &record, settled);
    }

    /// A read repairs no more: those that wait for it are done with it, or begin again.
    pub(super) fn leave_repair(&mut self, pending: &Pending, settled: Option<Settled>) {
        let Phase::Repair { digest, .. } = pending.phase else { return };
        let place = (pending.key.clone(), digest);
        if self.coordinator.repairing.get(&place).is_none_or(|repairing| repairing.by != pending.number) {
            return;
        }
        let waiting = self.coordinator.repairing.remove(&place).map(|repairing| repairing.waiting);
        for number in waiting.into_iter().flatten() {
            let Some(mut joined) = self.coordinator.take(number) else { continue };
            match (std::mem::replace(&mut joined.phase, Phase::Waiting), settled) {
                (Phase::Joined { record }, Some(settled)) => self.read_done(joined, &record, settled),
                (Phase::Joined { .. }, None) => self.start_read(joined),
                (phase, _) => {
                    joined.phase = phase;
                    self.coordinator.put(joined);
                }
            }
        }
    }

    /// Sends what owners lack, without waiting: once in a while for a key, however often it is read.
    fn repair_behind(&mut self, pending: &Pending, behind: &[NodeId], record: &Bytes) {
        let repairs = &mut self.coordinator.repairs;
        if repairs.len() >= REPAIRS_MAX {
            let now = self.now;
            repairs.retain(|_, until| *until > now);
            if repairs.len() >= REPAIRS_MAX {
                return;
            }
        }
        if repairs.get(&pending.key).is_some_and(|until| *until > self.now) {
            return;
        }
        repairs.insert(pending.key.clone(), self.now + self.config.resend_after);
        let call = self.stray_call();
        for node in behind {
            let (key, manner) = (pending.key.clone(), pending.manner);
            let ask = Ask::Write { record: record.clone() };
            self.send(*node, Body::Request { call, key, manner, ask }, Urgency::Normal);
        }
        self.event(Event::Repaired { key: pending.key.clone(), owners: behind.len() });
    }
}

/// How many keys are remembered as repaired lately. Beyond it, reads leave repair to those after them.
const REPAIRS_MAX: usize = 4096;
