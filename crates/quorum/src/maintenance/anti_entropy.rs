//! Anti-entropy (Dynamo, section 4.7): replicas compare their records in the background, and exchange those
//! that differ.
//!
//! It repairs what hinted handoff and read repair miss. Dynamo compares Merkle trees. Here, each version of a
//! key is an item of a set, and two replicas [`reconcile`](quorate_storage::reconcile) their sets with coded
//! symbols. The traffic of a comparison grows with the number of differences, and not with the number of
//! keys.
//!
//! 1. A node keeps one [`Summary`] for each replica set that it belongs to, and queues each write for it
//!    ([`AntiEntropy::changed`]).
//! 2. It starts a [`session`] with each peer of each replica set in turn ([`AntiEntropy::wake`]). The session
//!    finds the items that only one side has.
//! 3. Each side sends the records of those items through its [`push`] queue, as ordinary writes. The receiver
//!    merges them, so neither side needs to know which version is the newer one.
//!
//! Only current members that have caught up take part. The others get a
//! [state transfer](crate::maintenance::state_transfer).

mod push;
mod session;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{NodeId, StoreId, Time};
use quorate_storage::internal::keys::{KeyHasher, KeyMap};
use quorate_storage::reconcile::{Item, Secret, Summary};
use quorate_storage::{Key, KeyspaceId};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::push::PushQueue;
use self::session::{Incoming, Outgoing, Question, Work};
use crate::replication::context::Ctx;

/// The summaries of this node's records, and the sessions in progress.
#[derive(Clone, Debug)]
pub(crate) struct AntiEntropy {
    /// The summaries by replica set, whose nodes are sorted.
    summaries: BTreeMap<Vec<NodeId>, Summary<PackedKey>>,
    /// The changes that are not in the summaries yet.
    changed: KeyMap<Versions>,
    /// The keys of `changed`, oldest first.
    order: VecDeque<Key>,
    /// Peers' messages that wait until the summaries are up to date.
    asked: BTreeMap<NodeId, Question>,
    /// The session that this node has started.
    outgoing: Option<Outgoing>,
    /// The sessions that peers have started, by peer.
    incoming: BTreeMap<NodeId, Incoming>,
    work: Work,
    /// The number of sessions that this node has started, which is the ID of the latest.
    sessions: u64,
    /// The replica set and peer of the last session.
    last: Option<(Vec<NodeId>, NodeId)>,
    /// When to start the next session.
    next: Time,
    /// Whether the storage scan has reported all records.
    is_enabled: bool,
    pub(crate) push: PushQueue,
}

/// A keyspace ID and a key in one allocation. The summaries hold one for each stored key, and a [`Key`] would
/// take twice the space in their index, and a reference count.
#[derive(Clone, Debug)]
struct PackedKey(Box<[u8]>);

impl PackedKey {
    fn new(key: &Key) -> Self {
        Self([&key.keyspace.get().to_le_bytes()[..], &key.bytes].concat().into())
    }

    fn unpack(&self) -> Key {
        let (keyspace, bytes) = self.0.split_first_chunk().expect("it begins with the keyspace");
        Key::new(KeyspaceId::new(u32::from_le_bytes(*keyspace)), Bytes::copy_from_slice(bytes))
    }
}

/// A record's version in the summary, and its current one.
#[derive(Clone, Copy, Debug)]
struct Versions {
    before: Option<u128>,
    after: Option<u128>,
}

impl AntiEntropy {
    pub(crate) fn new(store: StoreId) -> Self {
        Self {
            summaries: BTreeMap::new(),
            changed: KeyMap::with_hasher(KeyHasher::new(store)),
            order: VecDeque::new(),
            asked: BTreeMap::new(),
            outgoing: None,
            incoming: BTreeMap::new(),
            work: Work::default(),
            sessions: 0,
            last: None,
            next: Time::ZERO,
            is_enabled: false,
            push: PushQueue::default(),
        }
    }

    /// Drops the summaries and sessions, and pauses until [`enable`](Self::enable).
    pub(crate) fn reset(&mut self, cx: &Ctx) {
        let push = std::mem::take(&mut self.push);
        *self = Self { sessions: self.sessions, next: cx.now, push, ..Self::new(cx.store) };
    }

    pub(crate) fn enable(&mut self) {
        self.is_enabled = true;
    }

    /// Queues a change. Summaries are updated when a session needs them, so repeated writes of a key cost one
    /// update.
    pub(crate) fn changed(&mut self, cx: &Ctx, key: &Key, before: Option<u128>, after: Option<u128>) {
        if cx.config.anti_entropy.is_none() || before == after {
            return;
        }
        if let Some(versions) = self.changed.get_mut(key) {
            versions.after = after;
            return;
        }
        // Copy, so that the key does not pin a network buffer.
        let own = Key { keyspace: key.keyspace, bytes: Bytes::copy_from_slice(&key.bytes) };
        self.order.push_back(own.clone());
        self.changed.insert(own, Versions { before, after });
        if self.changed.len() > cx.cap(CHANGED_MAX) {
            self.apply_changes(cx, 2);
        }
    }

    /// Applies up to `count` queued changes. Returns whether none is left.
    fn apply_changes(&mut self, cx: &Ctx, count: usize) -> bool {
        for _ in 0..count {
            let oldest = self.order.pop_front().and_then(|key| self.changed.remove_entry(&key));
            let Some((key, Versions { before, after })) = oldest else { break };
            self.apply_change(cx, key, before, after);
        }
        self.order.is_empty()
    }

    /// Replaces a key's item in the summary of its replica set.
    fn apply_change(&mut self, cx: &Ctx, key: Key, before: Option<u128>, after: Option<u128>) {
        if before == after {
            return;
        }
        let Some(config) = cx.config.anti_entropy else { return };
        let owners = cx.owners(&key);
        if owners.current.len() < 2 || !owners.has_current(cx.config.node) {
            return;
        }
        let mut set: Vec<NodeId> = owners.current.iter().map(|member| member.node).collect();
        set.sort_unstable();
        let secret = Secret::new(config.secret);
        let Some(summary) = self.summary(cx, set) else { return };
        if let Some(before) = before {
            summary.remove(item(secret, &key, before));
        }
        if let Some(after) = after {
            summary.insert(item(secret, &key, after), PackedKey::new(&key));
        }
    }

    /// The summary of a replica set, created on demand.
    fn summary(&mut self, cx: &Ctx, set: Vec<NodeId>) -> Option<&mut Summary<PackedKey>> {
        let config = cx.config.anti_entropy?;
        if self.summaries.len() >= SUMMARIES_MAX && !self.summaries.contains_key(&set) {
            return None;
        }
        let symbols = symbols(config.sums_bytes, cx.view.members.len(), cx.view.replicas.into());
        let new = || Summary::with_symbols(Secret::new(config.secret), symbols);
        Some(self.summaries.entry(set).or_insert_with(new))
    }

    pub(crate) fn deadline(&self, cx: &Ctx) -> Option<Time> {
        [self.session_deadline(cx), self.work_deadline(), self.push.deadline()].into_iter().flatten().min()
    }

    /// When the next session starts, or the current one times out.
    fn session_deadline(&self, cx: &Ctx) -> Option<Time> {
        if !self.asked.is_empty() {
            return Some(cx.now);
        }
        if let Some(outgoing) = &self.outgoing {
            return Some(outgoing.until);
        }
        let has_any = !self.summaries.is_empty() || !self.order.is_empty();
        let is_settled = self.work.is_done() && !self.push.is_busy();
        (has_any && self.can_compare(cx) && is_settled).then_some(self.next)
    }

    fn can_compare(&self, cx: &Ctx) -> bool {
        cx.config.anti_entropy.is_some() && cx.standing.is_caught_up && self.is_enabled
    }

    /// Continues the sessions in progress, and starts the next one if it is due.
    pub(crate) fn wake(&mut self, cx: &mut Ctx) {
        self.continue_sessions(cx);
        if !self.asked.is_empty() {
            if !self.apply_changes(cx, CHANGES_PER_TURN) {
                return;
            }
            for (from, asked) in std::mem::take(&mut self.asked) {
                self.question_received(cx, from, asked);
            }
        }
        // Abandon a session whose peer is silent.
        self.outgoing.take_if(|outgoing| outgoing.until <= cx.now);
        if self.session_deadline(cx).is_none_or(|next| next > cx.now) {
            return;
        }
        // A few per turn, so that other work does not wait long.
        if !self.apply_changes(cx, CHANGES_PER_TURN) {
            return;
        }
        self.start_next_session(cx);
    }

    /// Starts a session with the next pair of a replica set and a live peer, round robin.
    fn start_next_session(&mut self, cx: &mut Ctx) {
        let Some(every) = cx.config.anti_entropy.map(|config| config.every) else { return };
        let this = cx.config.node;
        let suspected = &cx.suspected;
        let peers = |set: &[NodeId]| -> Vec<NodeId> {
            set.iter().copied().filter(|node| *node != this && !suspected.contains(node)).collect()
        };
        let pairs = self.summaries.keys().flat_map(|set| peers(set).into_iter().map(move |peer| (set, peer)));
        let mut count = 0_u32;
        let mut first = None;
        let mut following = None;
        for pair in pairs {
            count += 1;
            first = first.or(Some(pair));
            let is_later = self.last.as_ref().is_none_or(|(set, peer)| pair > (set, *peer));
            if is_later && following.is_none() {
                following = Some(pair);
            }
        }
        // Each pair compares once per interval, and its nodes take turns to start. Both must, because an
        // empty replica does not know that there is something to compare.
        self.next = cx.now + (2 * every / count.max(1)).max(Duration::from_millis(1));
        let Some((set, peer)) = following.or(first).map(|(set, peer)| (set.clone(), peer)) else { return };
        self.last = Some((set.clone(), peer));
        self.start_session(cx, peer, set);
    }
}

/// The set element for one version of a key.
fn item(secret: Secret, key: &Key, version: u128) -> Item {
    let position = xxh3_64_with_seed(&key.bytes, u64::from(key.keyspace.get()));
    secret.item(position, &key.bytes, version ^ u128::from(key.keyspace.get()))
}

/// The number of coded symbols per summary, so that all possible summaries fit in `bytes`.
fn symbols(bytes: usize, members: usize, replicas: usize) -> usize {
    // The number of replica sets that contain this node.
    let others = members.saturating_sub(1) as u64;
    let chosen = replicas.min(members).saturating_sub(1) as u64;
    let sets = (0..chosen).fold(1_u64, |sets, at| sets.saturating_mul(others - at) / (at + 1));
    (bytes as u64 / SYMBOL_BYTES / sets.max(1)).min(Summary::<PackedKey>::SYMBOLS as u64) as usize
}

/// The maximum number of queued changes. Beyond it, each new change applies two old ones.
const CHANGED_MAX: usize = 1 << 16;
/// The number of changes applied in one turn, which takes about half a millisecond.
const CHANGES_PER_TURN: usize = 256;
/// The maximum number of summaries. Keys of further replica sets are not compared.
const SUMMARIES_MAX: usize = 1 << 14;
const SYMBOL_BYTES: u64 = 16;
