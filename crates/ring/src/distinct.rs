//! Picks distinct replicas by rehashing, for the placements that have no order of nodes.

use std::collections::BTreeSet;

use quorate_core::NodeId;

use crate::hash::{KeyHash, mix};

/// Appends up to `count` distinct nodes: the hash's owner, then the owners of hashes derived from it. After
/// many attempts without a new node, appends the rest in order. The prefix does not depend on `count`.
pub(crate) fn draw(
    hash: KeyHash,
    count: usize,
    owners: &mut Vec<NodeId>,
    pick: impl Fn(KeyHash) -> Option<NodeId>,
    rest: impl Iterator<Item = NodeId>,
) {
    let mut seen = BTreeSet::new();
    let mut repeats = 0u32;
    let mut candidate = hash;
    while seen.len() < count && repeats < REPEATS_MAX {
        let Some(node) = pick(candidate) else { return };
        if seen.insert(node) {
            owners.push(node);
            repeats = 0;
        } else {
            repeats += 1;
        }
        candidate = KeyHash::new(mix(candidate.get().wrapping_add(STEP)));
    }
    for node in rest {
        if seen.len() >= count {
            return;
        }
        if seen.insert(node) {
            owners.push(node);
        }
    }
}

/// The attempts without a new node before the rest are taken in order. It is fixed, so that it is independent
/// of `count`.
const REPEATS_MAX: u32 = 32;

const STEP: u64 = 0x9e37_79b9_7f4a_7c15;
