use std::collections::BTreeSet;

use quorate_core::NodeId;

use crate::KeyHash;
use crate::hash::mix;

/// Appends up to `count` distinct nodes: the hash's owner, then the owners of hashes derived from it. After many
/// attempts without a new node, appends the rest in order. The prefix does not depend on `count`.
pub(crate) fn draw(
    hash: KeyHash,
    count: usize,
    owners: &mut Vec<NodeId>,
    pick: impl Fn(KeyHash) -> Option<NodeId>,
    rest: impl Iterator<Item = NodeId>,
) {
    let mut met = BTreeSet::new();
    let mut idle = 0u32;
    let mut drawn = hash;
    while met.len() < count && idle < IDLE_MAX {
        let Some(node) = pick(drawn) else { return };
        if met.insert(node) {
            owners.push(node);
            idle = 0;
        } else {
            idle += 1;
        }
        drawn = KeyHash::new(mix(drawn.get().wrapping_add(STEP)));
    }
    for node in rest {
        if met.len() >= count {
            return;
        }
        if met.insert(node) {
            owners.push(node);
        }
    }
}

/// The attempts without a new node before the rest are taken in order. It is fixed, so that it is independent of
/// `count`.
const IDLE_MAX: u32 = 32;

const STEP: u64 = 0x9e37_79b9_7f4a_7c15;
