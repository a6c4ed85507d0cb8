//! Session affinity on a consistent hash ring.
//!
//! A key belongs to the nearest backend. The distance depends only on the key and on that backend's name and
//! weight, so a change to one backend moves no key between the others.

use std::sync::Arc;

use quorate_core::internal::splitmix;
use quorate_resilience::health::NodeId;
use quorate_ring::hashing::KeyHash;
use quorate_ring::{Change, Node, Ring, RingConfig};

use crate::routes::{Eligible, Member, Tier};

/// The placement of keys. It holds unhealthy backends too, so a change of health needs no rebuild.
#[derive(Clone)]
pub(crate) struct Affinity {
    ring: Ring,
    /// The backends above [`RING_WEIGHT_MAX`], each with the number of points that it would have on the ring.
    heavy: Box<[(NodeId, f64)]>,
    /// The ring's points in order, if there are heavy backends to compare distances with.
    points: Arc<[(KeyHash, NodeId)]>,
}

impl Affinity {
    /// Places backends that are in ID order, reusing what it can of `previous`.
    pub(crate) fn new(weights: &[(NodeId, u32)], previous: Option<&Self>) -> Self {
        let (light, heavy): (Vec<_>, Vec<_>) =
            weights.iter().copied().partition(|(_, weight)| *weight <= RING_WEIGHT_MAX);
        let total: f64 = light.iter().map(|(_, weight)| f64::from(*weight)).sum();
        // A full ring shrinks smoothly, so that an update removes only as many points as it adds.
        let points_per_weight = POINTS_PER_WEIGHT.min(POINTS_MAX / total);
        let count = |weight: u32| (f64::from(weight) * points_per_weight).ceil();
        let nodes: Vec<_> = light.iter().map(|(id, weight)| Node::new(*id, count(*weight) as u32)).collect();
        let heavy: Box<[_]> = heavy.iter().map(|(id, weight)| (*id, count(*weight))).collect();
        let ring = match previous {
            Some(same) if same.heavy == heavy && same.ring.nodes().eq(nodes.iter().copied()) => {
                return same.clone();
            }
            Some(Self { ring, .. }) => {
                let gone =
                    ring.nodes().filter(|old| nodes.binary_search_by_key(&old.id, |new| new.id).is_err());
                let changes =
                    gone.map(|old| Change::Remove(old.id)).chain(nodes.iter().copied().map(Change::Set));
                ring.update(&changes.collect::<Vec<_>>())
            }
            None => Ring::with_config(RingConfig { points_per_weight: 1, ..RingConfig::default() }, nodes),
        };
        let ring = ring.expect("IDs are distinct, and backends and points are within the ring's limits");
        let points = if heavy.is_empty() { Arc::default() } else { ring.points().collect() };
        Self { ring, heavy, points }
    }

    /// The key's nearest eligible backend in `tier`.
    #[inline]
    pub(crate) fn choose<'a, T>(
        &self,
        tier: &'a Tier<T>,
        key: KeyHash,
        eligible: Eligible<'_>,
    ) -> Option<&'a Member<T>> {
        let accept = |id: NodeId| {
            let member = tier.member(id)?;
            // In slow start, a backend takes a growing subset of its keys, so each key moves once.
            (eligible.allows(member) && (member.ramp >= 1.0 || score(key, id) < member.ramp))
                .then_some(member)
        };
        let heavy = if self.heavy.is_empty() { None } else { self.choose_with_heavy(key, &accept) };
        let walk = || self.ring.walk(key).take(WALK_MAX).find_map(accept);
        heavy.or_else(|| self.ring.owner_of(key).and_then(accept)).or_else(walk).or_else(|| {
            // Few backends are usable. Weighted rendezvous hashing over them is stable too, and allocates
            // nothing.
            let members = tier.members.iter().filter(|member| eligible.allows(member));
            let ranked = members.map(|member| (score(key, member.id).ln() * member.cost, member));
            ranked.max_by(|left, right| left.0.total_cmp(&right.0)).map(|(_, member)| member)
        })
    }

    /// The nearest accepted backend, or `None` if no heavy one is accepted.
    ///
    /// The distance to the nearest of `n` random points is exponential with mean `1 / n` of the ring. A heavy
    /// backend draws it from a hash, as in weighted rendezvous hashing, and so needs no points.
    #[inline(never)]
    fn choose_with_heavy<M>(&self, key: KeyHash, accept: &impl Fn(NodeId) -> Option<M>) -> Option<M> {
        let mut nearest = None;
        let mut distance = f64::INFINITY;
        for (id, points) in &self.heavy {
            let uniform = (splitmix(!key.get() ^ id.get()) >> 11) as f64 / (1u64 << 53) as f64;
            // The draw is at least `uniform`, which saves most logarithms.
            if uniform < distance * points {
                let drawn = -(-uniform).ln_1p() / points;
                if let Some(member) = accept(*id).filter(|_| drawn < distance) {
                    nearest = Some(member);
                    distance = drawn;
                }
            }
        }
        let heavy = nearest?;
        let reach = (distance * u64::MAX as f64) as u64;
        let (before, after) = self.points.split_at(self.points.partition_point(|(point, _)| *point < key));
        let mut nearer =
            after.iter().chain(before).take_while(|(point, _)| point.get().wrapping_sub(key.get()) < reach);
        Some(nearer.find_map(|(_, id)| accept(*id)).unwrap_or(heavy))
    }
}

/// A number in `0..1` that depends only on the key and the backend.
fn score(key: KeyHash, id: NodeId) -> f32 {
    (splitmix(key.get() ^ id.get()) >> 40) as f32 / (1 << 24) as f32
}

const POINTS_PER_WEIGHT: f64 = 160.0;
/// About 8 MB of points. Backends up to this weight get all their points, which each release must agree on.
const RING_WEIGHT_MAX: u32 = 3_276;
/// About 128 MB.
const POINTS_MAX: f64 = (1 << 23) as f64;
/// A longer walk of the ring would allocate.
const WALK_MAX: usize = 16;
