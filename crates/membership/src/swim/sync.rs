//! Full sync: two nodes compare digests of their members, and exchange the buckets that differ.

use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use quorate_core::{Backoff, Fingerprint, Jitter, NodeId, Rng, Time};

use super::local::Local;
use super::packet::{Digest, Kind, Packet, Update};
use super::table::{Entry, State, Table};
use crate::Config;

/// Decides when to sync, and with which nodes.
#[derive(Clone, Debug)]
pub(super) struct Schedule {
    next: Time,
    backoff: Backoff,
    /// Each seed's address, and the node that last answered there.
    seeds: BTreeMap<Arc<str>, Option<NodeId>>,
    /// The earliest time for another sync outside the schedule.
    next_unscheduled: Time,
}

/// A node to sync with: its ID, unless it is a seed, and its address.
pub(super) type Target = (Option<NodeId>, Arc<str>);

impl Schedule {
    pub(super) fn new(now: Time, own_address: &str, config: &Config, rng: Rng) -> Self {
        let seeds = config.seeds.iter().map(|seed| seed.trim()).filter(|seed| *seed != own_address);
        let first = config.probe_interval.min(config.sync_interval);
        Self {
            next: now,
            backoff: Backoff::new(first, config.sync_interval, Jitter::Equal, rng),
            seeds: seeds.map(|seed| (seed.into(), None)).collect(),
            next_unscheduled: now,
        }
    }

    pub(super) fn deadline(&self) -> Time {
        self.next
    }

    pub(super) fn seeds(&self) -> impl Iterator<Item = &Arc<str>> {
        self.seeds.keys()
    }

    /// Syncs more often for a while, because this node's view may be far from the others'.
    pub(super) fn hurry(&mut self, now: Time) {
        self.backoff.reset();
        self.next = self.next.min(now + self.backoff.next_pause());
    }

    /// Allows one sync outside the schedule in each probe interval.
    pub(super) fn allow_unscheduled(&mut self, now: Time, config: &Config) -> bool {
        let is_allowed = now >= self.next_unscheduled;
        if is_allowed {
            self.next_unscheduled = now + config.probe_interval;
        }
        is_allowed
    }

    pub(super) fn answered(&mut self, address: &str, node: NodeId) {
        if let Some(seed) = self.seeds.get_mut(address) {
            *seed = Some(node);
        }
    }

    /// Schedules the next round, and picks this round's targets.
    pub(super) fn round(&mut self, now: Time, table: &Table, config: &Config, rng: &mut Rng) -> Vec<Target> {
        let peers = table.peers();
        let pause = self.backoff.next_pause();
        if peers == 0 {
            self.next = now + pause.min(self.backoff.jittered(config.probe_interval * ALONE_INTERVALS));
        } else {
            self.next = now + pause;
        }
        let target = |entry: &Entry| (Some(entry.member.id), entry.member.address.clone());
        let live = table.sample(1, None, rng).into_iter().filter_map(|node| table.entry(node));
        let mut targets: Vec<_> = live.map(target).collect();

        // A failed member may be across a partition. Together, the members try each about once a round.
        let dead: Vec<_> = table.entries().filter(|entry| entry.state == State::Dead).collect();
        targets.extend(dead.get(rng.index(dead.len().max(peers))).copied().map(target));

        // A seed that is not a member may be in a separate cluster. So may one whose name now leads
        // elsewhere.
        let is_member =
            |node: Option<NodeId>| node.and_then(|node| table.entry(node)).is_some_and(Entry::is_live);
        let seeds = self.seeds.iter().filter(|(_, node)| !is_member(**node) || rng.index(peers + 1) == 0);
        let mut seeds: Vec<_> = seeds.map(|(address, _)| (None, address.clone())).collect();
        if peers > 0 && !seeds.is_empty() {
            seeds = vec![seeds.swap_remove(rng.index(seeds.len()))];
        }
        targets.extend(seeds);
        targets
    }
}

pub(super) fn request(local: &Local, table: &Table) -> Packet {
    let digest = Box::new(digest(local, table));
    Packet { kind: Kind::SyncRequest { digest }, updates: vec![local.update()] }
}

/// Answers with the records of both nodes, and those in the buckets that differ.
pub(super) fn response(local: &Local, table: &Table, to: NodeId, theirs: &Digest, rng: &mut Rng) -> Packet {
    let ours = digest(local, table);
    let differing = (0..ours.len()).filter(|bucket| ours[*bucket] != theirs[*bucket]);
    let buckets = differing.fold(0, |buckets, bucket| buckets | 1 << bucket);
    let mut others: Vec<_> = in_buckets(table, buckets).filter(|entry| entry.member.id != to).collect();
    // If the response is truncated, the next one starts elsewhere.
    let start = rng.index(others.len());
    others.rotate_left(start);
    let records = table.entry(to).into_iter().chain(others).map(Entry::record);
    Packet::truncated(Kind::SyncResponse { buckets }, [local.update()].into_iter().chain(records))
}

/// Returns the records that a response shows its sender to lack.
pub(super) fn push(local: &Local, table: &Table, buckets: u32, response: &[Update]) -> Option<Packet> {
    let theirs: BTreeMap<_, _> = response.iter().map(|update| (update.node, update)).collect();
    let is_news = |ours: &Update| match theirs.get(&ours.node) {
        None => ours.is_live(),
        Some(theirs) if ours.is_live() => theirs.version < ours.version,
        Some(theirs) => theirs.is_live() && theirs.version <= ours.version,
    };
    let records = [local.update()].into_iter().chain(in_buckets(table, buckets).map(Entry::record));
    Some(Packet::truncated(Kind::Gossip, records.filter(is_news))).filter(|push| !push.updates.is_empty())
}

/// Leaves out tombstones, which nodes need not agree on.
fn digest(local: &Local, table: &Table) -> Digest {
    let mut digest = Digest::default();
    let live = table.entries().filter(|entry| entry.is_live()).map(|entry| (entry.member.id, entry.version));
    for (node, version) in live.chain([(local.member.id, local.version)]) {
        digest[bucket(node)] ^= hash((node.get(), version.generation, version.process, version.incarnation));
    }
    digest
}

fn in_buckets(table: &Table, buckets: u32) -> impl Iterator<Item = &Entry> {
    table.entries().filter(move |entry| buckets >> bucket(entry.member.id) & 1 == 1)
}

fn bucket(node: NodeId) -> usize {
    (hash(node.get()) % u32::BITS) as usize
}

fn hash(value: impl Hash) -> u32 {
    let mut hasher = Fingerprint::default();
    value.hash(&mut hasher);
    hasher.finish() as u32
}

/// A node without peers tries its seeds at least once in this many probe intervals.
const ALONE_INTERVALS: u32 = 4;
