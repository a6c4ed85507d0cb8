//! Anti-entropy: replicas compare their records and exchange the differences.
//!
//! A node keeps one [`Summary`] per replica set that it belongs to, and updates it on each write. It runs one
//! [`reconcile`](crate::reconcile) session at a time, with each peer in turn. Only current members take part; joining
//! members get state transfer.

mod session;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, StoreId, Time};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::session::{Answering, Asked, Asking, Work};
use crate::key::{Key, KeyHasher, KeyMap};
use crate::leaderless::config::AntiEntropy;
use crate::leaderless::node::Node;
use crate::reconcile::{Item, Secret, Summary};

/// What this node has, as others can compare it, and the comparisons under way.
#[derive(Clone, Debug)]
pub(crate) struct Comparing {
    /// By the owners, in order.
    sums: BTreeMap<Vec<NodeId>, Summary<Key>>,
    changed: Changed,
    /// What others say while not all is summed up.
    asked: BTreeMap<NodeId, Asked>,
    asking: Option<Asking>,
    /// By who asks.
    answering: BTreeMap<NodeId, Answering>,
    work: Work,
    sessions: u64,
    /// With whom this node has compared last, and which sum.
    last: Option<(Vec<NodeId>, NodeId)>,
    next: Time,
}

/// What has changed since it was summed up.
#[derive(Clone, Debug)]
struct Changed {
    versions: KeyMap<Versions>,
    /// Which came first.
    order: VecDeque<Key>,
}

/// The version of a record that was, and the one that is now.
#[derive(Clone, Copy, Debug)]
struct Versions {
    before: Option<u128>,
    after: Option<u128>,
}

impl Changed {
    fn len(&self) -> usize {
        self.order.len()
    }

    fn pop(&mut self) -> Option<(Key, Versions)> {
        self.versions.remove_entry(&self.order.pop_front()?)
    }
}

impl Comparing {
    pub(crate) fn new(store: StoreId) -> Self {
        let versions = KeyMap::with_hasher(KeyHasher::new(store));
        Self {
            sums: BTreeMap::new(),
            changed: Changed { versions, order: VecDeque::new() },
            asked: BTreeMap::new(),
            asking: None,
            answering: BTreeMap::new(),
            work: Work::default(),
            sessions: 0,
            last: None,
            next: Time::ZERO,
        }
    }
}

impl Node {
    /// What was summed up is to be summed up anew.
    pub(crate) fn forget_sums(&mut self) {
        let (sessions, next) = (self.comparing.sessions, self.now);
        self.comparing = Comparing { sessions, next, ..Comparing::new(self.store) };
    }

    /// Takes note that a record has changed. It is summed up when somebody compares: many writes of a key cost as much as one.
    pub(crate) fn sum_up(&mut self, key: &Key, before: Option<u128>, after: Option<u128>) {
        if self.config.anti_entropy.is_none() || before == after {
            return;
        }
        if let Some(versions) = self.comparing.changed.versions.get_mut(key) {
            versions.after = after;
            return;
        }
        // Copied, or it would keep a whole buffer of the network with it.
        let own = Key { keyspace: key.keyspace, bytes: Bytes::copy_from_slice(&key.bytes) };
        self.comparing.changed.order.push_back(own.clone());
        self.comparing.changed.versions.insert(own, Versions { before, after });
        if self.comparing.changed.len() > CHANGED_MAX {
            self.sum_changes(2);
        }
    }

    /// Sums up so many changes. Whether that was all.
    fn sum_changes(&mut self, count: usize) -> bool {
        for _ in 0..count {
            let Some((key, Versions { before, after })) = self.comparing.changed.pop() else { break };
            self.sum_change(key, before, after);
        }
        self.comparing.changed.len() == 0
    }

    /// Takes the change of a record into the sum that it belongs to.
    fn sum_change(&mut self, key: Key, before: Option<u128>, after: Option<u128>) {
        let Some(config) = self.config.anti_entropy.filter(|_| before != after) else { return };
        let owners = self.view.owners(&*self.config.strategy, &key);
        if owners.current.len() < 2 || !owners.has_current(self.config.node) {
            return;
        }
        let mut set: Vec<NodeId> = owners.current.iter().map(|member| member.node).collect();
        set.sort_unstable();
        let secret = Secret::new(config.secret);
        let Some(sum) = self.sum(set) else { return };
        if let Some(before) = before {
            sum.remove(item(secret, &key, before));
        }
        if let Some(after) = after {
            sum.insert(item(secret, &key, after), key);
        }
    }

    /// The sum of a set of owners, new if there is none yet.
    fn sum(&mut self, set: Vec<NodeId>) -> Option<&mut Summary<Key>> {
        let config = self.config.anti_entropy?;
        if self.comparing.sums.len() >= SUMS_MAX && !self.comparing.sums.contains_key(&set) {
            return None;
        }
        let symbols = symbols(config.sums_bytes, self.view.members.len(), self.view.replicas.into());
        let new = || Summary::with_symbols(Secret::new(config.secret), symbols);
        Some(self.comparing.sums.entry(set).or_insert_with(new))
    }

    pub(crate) fn compare_next(&self) -> Option<Time> {
        [self.compare_begins(), self.compare_goes_on()].into_iter().flatten().min()
    }

    /// When the next comparison begins, or one is given up.
    fn compare_begins(&self) -> Option<Time> {
        if !self.comparing.asked.is_empty() {
            return Some(self.now);
        }
        if let Some(asking) = &self.comparing.asking {
            return Some(asking.until);
        }
        let has_any = !self.comparing.sums.is_empty() || self.comparing.changed.len() > 0;
        let is_settled = self.comparing.work.is_done() && !self.sending.is_busy();
        (has_any && self.can_compare() && is_settled).then_some(self.comparing.next)
    }

    fn can_compare(&self) -> bool {
        self.config.anti_entropy.is_some() && self.standing.is_full && self.survey.is_done()
    }

    /// Goes on with what is under way, and begins the next comparison if it is time.
    pub(crate) fn wake_comparing(&mut self) {
        self.go_on_comparing();
        if !self.comparing.asked.is_empty() {
            if !self.sum_changes(AT_ONCE) {
                return;
            }
            for (from, asked) in std::mem::take(&mut self.comparing.asked) {
                self.compare_asked(from, asked);
            }
        }
        if self.comparing.asking.as_ref().is_some_and(|asking| asking.until <= self.now) {
            // No answer came to the last question.
            self.comparing.asking = None;
        }
        if self.compare_begins().is_none_or(|next| next > self.now) {
            return;
        }
        // A few at a time, so that nothing else waits for long: the next turn goes on.
        if !self.sum_changes(AT_ONCE) {
            return;
        }
        let Some(AntiEntropy { every, .. }) = self.config.anti_entropy else { return };
        let (this, suspected) = (self.config.node, &self.suspected);
        let peers = |set: &[NodeId]| -> Vec<NodeId> {
            set.iter().copied().filter(|node| *node != this && !suspected.contains(node)).collect()
        };
        let pairs =
            self.comparing.sums.keys().flat_map(|set| peers(set).into_iter().map(move |peer| (set, peer)));
        let (mut count, mut first, mut following) = (0_u32, None, None);
        for pair in pairs {
            count += 1;
            first = first.or(Some(pair));
            let is_later = self.comparing.last.as_ref().is_none_or(|(set, peer)| pair > (set, *peer));
            if is_later && following.is_none() {
                following = Some(pair);
            }
        }
        // Each pair has its turn once in the whole time, and either of the two asks every other time. Both must: one that has
        // nothing yet doesn't know that there is something to compare.
        self.comparing.next = self.now + (2 * every / count.max(1)).max(Duration::from_millis(1));
        let Some((set, peer)) = following.or(first).map(|(set, peer)| (set.clone(), peer)) else { return };
        self.comparing.last = Some((set.clone(), peer));
        self.ask_peer(peer, set);
    }
}

/// What stands for a version of a key.
fn item(secret: Secret, key: &Key, version: u128) -> Item {
    let position = xxh3_64_with_seed(&key.bytes, u64::from(key.keyspace.get()));
    secret.item(position, &key.bytes, version ^ u128::from(key.keyspace.get()))
}

/// How many coded symbols each sum has: the fewer, the more sums there can be.
fn symbols(bytes: usize, members: usize, replicas: usize) -> usize {
    // The sets that hold this node: the others chosen from all other members.
    let (others, chosen) = (members.saturating_sub(1) as u64, replicas.min(members).saturating_sub(1) as u64);
    let sets = (0..chosen).fold(1_u64, |sets, at| sets.saturating_mul(others - at) / (at + 1));
    (bytes as u64 / SYMBOL_BYTES / sets.max(1)).min(Summary::<Key>::SYMBOLS as u64) as usize
}

/// How many changes may wait to be summed up. Beyond it, each new one has two old ones done.
const CHANGED_MAX: usize = 1 << 16;
/// How many are summed up in one go: about half a millisecond.
const AT_ONCE: usize = 256;
/// How many sums a node keeps. Keys of further sets of owners are not compared.
const SUMS_MAX: usize = 1 << 14;
/// What a coded symbol takes.
const SYMBOL_BYTES: u64 = 16;
