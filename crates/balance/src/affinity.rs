//! Session affinity on a consistent hash ring.

use quorate_resilience::NodeId;
use quorate_ring::{KeyHash, Node, Ring, RingConfig};

use crate::Tried;
use crate::routes::{Member, Tier, mix};

/// Builds the ring for backends in ID order, or returns `previous` if it is the same.
///
/// The ring holds unhealthy backends too, so a change of health needs no rebuild and moves no other backend's keys.
pub(crate) fn ring(weights: &[(NodeId, u32)], previous: Option<&Ring>) -> Ring {
    let total: u64 = weights.iter().map(|(_, weight)| u64::from(*weight) * POINTS_PER_WEIGHT).sum();
    // A power of two, so that few updates change the scale. A change of scale moves keys between all backends.
    let scale = total.div_ceil(POINTS_MAX).next_power_of_two();
    let nodes = weights
        .iter()
        .map(|(id, weight)| Node::new(*id, (u64::from(*weight) * POINTS_PER_WEIGHT).div_ceil(scale) as u32));
    match previous {
        Some(ring) if ring.nodes().eq(nodes.clone()) => ring.clone(),
        _ => Ring::with_config(RingConfig { points_per_weight: 1, ..RingConfig::default() }, nodes)
            .expect("IDs are distinct, and backends and points are within the ring's limits"),
    }
}

/// The key's first untried backend in `tier`.
#[inline]
pub(crate) fn choose<'a, T>(
    ring: &Ring,
    tier: &'a Tier<T>,
    key: KeyHash,
    tried: &Tried,
) -> Option<&'a Member<T>> {
    let accept = |id: NodeId| {
        let member = tier.member(id)?;
        // In slow start, a backend takes a growing subset of its keys, so each key moves once.
        (!tried.contains(id) && (member.ramp >= 1.0 || score(key, id) < member.ramp)).then_some(member)
    };
    ring.owner_of(key).and_then(accept).or_else(|| ring.walk(key).take(WALK_MAX).find_map(accept)).or_else(
        || {
            // Few backends are usable. Weighted rendezvous hashing over them is stable too, and allocates nothing.
            let untried = tier.members.iter().filter(|member| !tried.contains(member.id));
            let ranked = untried.map(|member| (score(key, member.id).ln() * member.cost, member));
            ranked.max_by(|left, right| left.0.total_cmp(&right.0)).map(|(_, member)| member)
        },
    )
}

/// A number in `0..1` that depends only on the key and the backend.
fn score(key: KeyHash, id: NodeId) -> f32 {
    (mix(key.get() ^ id.get()) >> 40) as f32 / (1 << 24) as f32
}

const POINTS_PER_WEIGHT: u64 = 160;
/// About 8 MB.
const POINTS_MAX: u64 = 1 << 19;
/// A longer walk of the ring would allocate.
const WALK_MAX: usize = 16;
