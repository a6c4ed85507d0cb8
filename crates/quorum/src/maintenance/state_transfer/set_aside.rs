//! The records that a state transfer cannot simply store. Each is set aside, so that the others go on, and is
//! decided when the sources have answered.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_storage::Key;

use crate::replication::context::Ctx;
use crate::types::message::control::Report;
use crate::types::record::{Record, Takeover};
use crate::types::view::Member;

#[derive(Clone, Debug, Default)]
pub(super) struct SetAside {
    /// Records from the far future, each with the only source that has sent it. `None` once it is to be
    /// stored.
    doubted: BTreeMap<Key, Option<NodeId>>,
    /// Doubted records that a second source has confirmed. Its record may be the older one, so they are
    /// fetched again.
    confirmed: Vec<(NodeId, Key)>,
    disputed: BTreeSet<Key>,
    damaged: BTreeMap<Key, Damage>,
    overflow: Overflow,
}

/// The damaged keys for which there was no room.
#[derive(Clone, Debug, Default)]
struct Overflow {
    /// The nodes with a corrupt copy of any of the keys.
    nodes: BTreeSet<NodeId>,
    /// Some of the keys.
    keys: BTreeSet<Key>,
}

#[derive(Clone, Debug, Default)]
struct Damage {
    /// The nodes whose copy is corrupt.
    nodes: Vec<NodeId>,
    /// If this node is one of them: the records of the sources, merged.
    merged: Option<Record>,
    is_replaced: bool,
}

impl SetAside {
    /// Whether there is nothing that a restart would forget.
    pub(super) fn is_empty(&self) -> bool {
        self.doubted.is_empty() && self.damaged.is_empty()
    }

    /// Whether to hold a record back. A timestamp from the far future would hide later writes, so it needs a
    /// second source.
    pub(super) fn doubts(&mut self, cx: &Ctx, key: &Key, record: &[u8], from: NodeId) -> bool {
        if !Record::stamp(record).is_some_and(|stamp| cx.is_implausible(stamp.hybrid.time())) {
            return false;
        }
        if let Some(source) = self.doubted.get_mut(key) {
            if let Some(first) = source.take_if(|source| *source != from) {
                self.confirmed.push((first, copy(key)));
            }
            return source.is_some();
        }
        let is_doubted = self.doubted.len() < cx.cap(DOUBTED_MAX) && cx.owners(key).current.len() > 1;
        if is_doubted {
            self.doubted.insert(copy(key), Some(from));
        }
        is_doubted
    }

    /// The doubted records that must be fetched after all, with their sources. The clocks that doubt them may
    /// be the wrong ones, so a record is left out only if the replicas that lack it show that no quorum had
    /// it, or if they and this emptied one are at least half and its holder keeps it.
    pub(super) fn trust(&mut self, cx: &Ctx, has_answered: impl Fn(NodeId) -> bool) -> Vec<(NodeId, Key)> {
        let mut trusted = std::mem::take(&mut self.confirmed);
        for (key, source) in &mut self.doubted {
            let Some(holder) = *source else { continue };
            let owners = cx.owners(key);
            let is_damaged = |node| self.damaged.get(key).is_some_and(|damage| damage.nodes.contains(&node));
            let lacks = |member: &&Member| {
                member.node != holder && has_answered(member.node) && !is_damaged(member.node)
            };
            let lacking = owners.current.iter().filter(lacks).count();
            let half = owners.current.len().div_ceil(2);
            let is_disproved = lacking >= half;
            let stays = owners.sets().all(|set| set.iter().any(|member| member.node == holder));
            let is_emptied = !cx.standing.is_caught_up && owners.has_current(cx.config.node);
            let is_outvoted = is_emptied && stays && lacking > 0 && lacking + 1 >= half;
            // Either the record will be deleted, or it may replace a write that the other replicas
            // acknowledged.
            if (is_disproved && !stays) || (!is_disproved && lacking > 0) {
                self.disputed.insert(key.clone());
            }
            if !is_disproved && !is_outvoted {
                *source = None;
                trusted.push((holder, key.clone()));
            }
        }
        trusted
    }

    /// The doubted keys of which the replicas had different records, and one of those will not survive.
    pub(super) fn disputed(&self) -> impl Iterator<Item = Key> {
        self.disputed.iter().cloned()
    }

    /// The records that stay left out, with their sources.
    pub(super) fn distrusted(&self) -> impl Iterator<Item = (&Key, NodeId)> {
        self.doubted.iter().filter_map(|(key, source)| Some((key, (*source)?)))
    }

    /// Notes that a node's copy is corrupt, with the record that this node could not store for that reason.
    /// Returns `false` if there is no room.
    pub(super) fn damage(&mut self, cx: &Ctx, key: &Key, node: NodeId, refused: Option<&Bytes>) -> bool {
        if self.damaged.len() >= cx.cap(DAMAGED_MAX) && !self.damaged.contains_key(key) {
            let Overflow { nodes, keys } = &mut self.overflow;
            nodes.insert(node);
            if keys.len() < Report::KEYS_MAX {
                keys.insert(copy(key));
            }
            return false;
        }
        let damage = self.damaged.entry(copy(key)).or_default();
        if !damage.nodes.contains(&node) {
            damage.nodes.push(node);
        }
        if let Some(record) = refused.and_then(|bytes| Record::decode(&Bytes::copy_from_slice(bytes)).ok()) {
            let merged = damage.merged.get_or_insert_with(|| Record::empty(record.manner()));
            // If there are too many siblings to merge, keep those merged so far.
            let _ = merged.merge(&record, Takeover::Whole);
        }
        true
    }

    /// The keys of which a whole quorum is corrupt or has not answered, so that their latest write may be
    /// missing.
    pub(super) fn at_risk(&self, cx: &Ctx, has_answered: impl Fn(NodeId) -> bool) -> Vec<Key> {
        let is_at_risk = |(key, damage): &(&Key, &Damage)| {
            let current = cx.owners(key).current;
            let is_unknown =
                |member: &&Member| damage.nodes.contains(&member.node) || !has_answered(member.node);
            current.iter().filter(is_unknown).count() > current.len() / 2
        };
        let mut keys: Vec<Key> = self.damaged.iter().filter(is_at_risk).map(|(key, _)| key.clone()).collect();
        if self.is_overflow_at_risk(cx, &has_answered) {
            keys.extend(self.overflow.keys.iter().cloned());
        }
        keys
    }

    /// Assumes that any members can share a key.
    fn is_overflow_at_risk(&self, cx: &Ctx, has_answered: impl Fn(NodeId) -> bool) -> bool {
        let corrupt = &self.overflow.nodes;
        let members = &cx.view.members;
        let unknown =
            members.iter().filter(|it| corrupt.contains(&it.node) || !has_answered(it.node)).count();
        !corrupt.is_empty() && unknown > members.len().min(cx.view.replicas.into()) / 2
    }

    /// Whether a silent source may have the only intact copy of a write.
    pub(super) fn needs(&self, cx: &Ctx, source: NodeId, has_answered: impl Fn(NodeId) -> bool) -> bool {
        self.is_overflow_at_risk(cx, &has_answered)
            || self.at_risk(cx, has_answered).iter().any(|key| cx.owners(key).has_current(source))
    }

    /// Whether going on without a source would leave a key with no record at all.
    pub(super) fn depends_on(&self, cx: &Ctx, source: NodeId) -> bool {
        self.damaged.iter().any(|(key, Damage { nodes, merged, is_replaced })| {
            merged.is_none()
                && !is_replaced
                && nodes.contains(&cx.config.node)
                && are_all_new_replicas(cx, key, nodes)
                && cx.owners(key).has_current(source)
        })
    }

    /// The records that replace corrupt ones here, because the change leaves no replica from which to refetch
    /// them. They are empty if no source had one.
    pub(super) fn take_replacements(&mut self, cx: &Ctx) -> Vec<(Key, Bytes)> {
        let mut replacements = Vec::new();
        for (key, Damage { nodes, merged, is_replaced }) in &mut self.damaged {
            if !*is_replaced && nodes.contains(&cx.config.node) && are_all_new_replicas(cx, key, nodes) {
                *is_replaced = true;
                replacements
                    .push((key.clone(), merged.take().map_or(Bytes::new(), |record| record.encode())));
            }
        }
        replacements
    }
}

/// Whether the change in progress leaves a key no replica but these nodes.
pub(super) fn are_all_new_replicas(cx: &Ctx, key: &Key, nodes: &[NodeId]) -> bool {
    cx.owners(key).next.is_some_and(|next| next.iter().all(|member| nodes.contains(&member.node)))
}

/// A key that does not pin its page.
pub(super) fn copy(key: &Key) -> Key {
    Key::new(key.keyspace, Bytes::copy_from_slice(&key.bytes))
}

/// Beyond this many doubted records, further ones are stored.
const DOUBTED_MAX: usize = 1 << 16;
/// Beyond this many damaged keys, further ones are judged together.
const DAMAGED_MAX: usize = 4096;
