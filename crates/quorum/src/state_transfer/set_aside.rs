//! The records that a state transfer cannot simply store. Each is set aside, so that the others go on, and is decided when
//! the sources have answered.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::NodeId;
use quorate_storage::Key;

use crate::context::Ctx;
use crate::record::{Record, Takeover};
use crate::{Member, Owners};

#[derive(Clone, Debug, Default)]
pub(super) struct SetAside {
    /// Records from the far future, each with the only source that has sent it. `None` once it is to be stored.
    doubted: BTreeMap<Key, Option<NodeId>>,
    damaged: BTreeMap<Key, Damage>,
    /// Whether there were more damaged keys than fit.
    has_overflowed: bool,
}

#[derive(Clone, Debug, Default)]
struct Damage {
    /// The nodes whose copy is corrupt.
    nodes: Vec<NodeId>,
    /// If this node is one of them: the records of the sources, merged.
    merged: Option<Record>,
}

impl SetAside {
    /// Whether there is nothing that a restart would forget.
    pub(super) fn is_empty(&self) -> bool {
        self.doubted.is_empty() && self.damaged.is_empty()
    }

    /// Whether to hold a record back. A timestamp from the far future would hide later writes, so it needs a second source.
    pub(super) fn doubts(&mut self, cx: &Ctx, key: &Key, record: &[u8], from: NodeId) -> bool {
        if !Record::stamp(record).is_some_and(|stamp| cx.is_implausible(stamp.hybrid.time())) {
            return false;
        }
        if let Some(source) = self.doubted.get_mut(key) {
            source.take_if(|source| *source != from);
            return source.is_some();
        }
        let is_doubted = self.doubted.len() < cx.cap(DOUBTED_MAX) && cx.owners(key).current.len() > 1;
        if is_doubted {
            self.doubted.insert(copy(key), Some(from));
        }
        is_doubted
    }

    /// The doubted records that must be fetched after all, with their sources. The clocks that doubt them may be the
    /// wrong ones, so a record is left out only if replicas that have answered lack it. If its holder stops being a
    /// replica, those must be enough to show that no quorum had it.
    pub(super) fn trust(&mut self, cx: &Ctx, has_answered: impl Fn(NodeId) -> bool) -> Vec<(NodeId, Key)> {
        let mut trusted = Vec::new();
        for (key, source) in &mut self.doubted {
            let (Some(holder), owners) = (*source, cx.owners(key)) else { continue };
            let is_damaged = |node| self.damaged.get(key).is_some_and(|damage| damage.nodes.contains(&node));
            let lacks = |member: &&Member| {
                member.node != holder && has_answered(member.node) && !is_damaged(member.node)
            };
            let stays = future(&owners).iter().any(|member| member.node == holder);
            let needed = if stays { 1 } else { owners.current.len().div_ceil(2) };
            if owners.current.iter().filter(lacks).count() < needed {
                *source = None;
                trusted.push((holder, key.clone()));
            }
        }
        trusted
    }

    /// The sources of the records that stay left out.
    pub(super) fn distrusted(&self) -> impl Iterator<Item = NodeId> {
        self.doubted.values().flatten().copied()
    }

    /// Notes that a node's copy is corrupt, with the record that this node could not store for that reason. Returns
    /// `false` if there is no room.
    pub(super) fn damage(&mut self, cx: &Ctx, key: &Key, node: NodeId, refused: Option<&Bytes>) -> bool {
        if self.damaged.len() >= cx.cap(DAMAGED_MAX) && !self.damaged.contains_key(key) {
            self.has_overflowed = true;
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

    /// The keys of which a whole quorum is corrupt or has not answered, so that their latest write may be missing.
    pub(super) fn at_risk(&self, cx: &Ctx, has_answered: impl Fn(NodeId) -> bool) -> Vec<Key> {
        let is_at_risk = |(key, damage): &(&Key, &Damage)| {
            let current = cx.owners(key).current;
            let is_unknown =
                |member: &&Member| damage.nodes.contains(&member.node) || !has_answered(member.node);
            current.iter().filter(is_unknown).count() > current.len() / 2
        };
        self.damaged.iter().filter(is_at_risk).map(|(key, _)| key.clone()).collect()
    }

    /// Whether a silent source may have the only intact copy of a write.
    pub(super) fn needs(&self, cx: &Ctx, source: NodeId, has_answered: impl Fn(NodeId) -> bool) -> bool {
        self.has_overflowed
            || self.at_risk(cx, has_answered).iter().any(|key| cx.owners(key).has_current(source))
    }

    /// The records that replace corrupt ones here, because the change leaves no replica from which to refetch them.
    pub(super) fn take_replacements(&mut self, cx: &Ctx) -> Vec<(Key, Bytes)> {
        let replacement = |(key, damage): (&Key, &mut Damage)| {
            let merged = damage.merged.take_if(|_| are_all_new_replicas(cx, key, &damage.nodes))?;
            Some((key.clone(), merged.encode()))
        };
        self.damaged.iter_mut().filter_map(replacement).collect()
    }
}

/// Whether the change in progress leaves a key no replica but these nodes.
pub(super) fn are_all_new_replicas(cx: &Ctx, key: &Key, nodes: &[NodeId]) -> bool {
    cx.owners(key).next.is_some_and(|next| next.iter().all(|member| nodes.contains(&member.node)))
}

/// The replicas once the change in progress, if any, is complete.
fn future(owners: &Owners) -> &[Member] {
    owners.next.as_ref().unwrap_or(&owners.current)
}

/// A key that does not pin its page.
pub(super) fn copy(key: &Key) -> Key {
    Key::new(key.keyspace, Bytes::copy_from_slice(&key.bytes))
}

/// Beyond this many doubted records, further ones are stored.
const DOUBTED_MAX: usize = 1 << 16;
/// Beyond this many damaged keys, further ones count as at risk.
const DAMAGED_MAX: usize = 4096;
