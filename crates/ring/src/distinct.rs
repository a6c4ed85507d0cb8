use std::collections::BTreeSet;

use quorate_core::NodeId;

use crate::KeyHash;
use crate::hash::mix;

/// Appends up to `count` distinct nodes: those of the hash itself and of hashes drawn from it, and once many
/// draws yield no new node, the rest in their own order. The prefix does not depend on `count`.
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

/// Draws without a new node after which the rest is taken in order. Fixed, so that it says nothing of `count`.
const IDLE_MAX: u32 = 32;

const STEP: u64 = 0x9e37_79b9_7f4a_7c15;
