//! The immutable routing table that picks read, and the policies that choose from it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use quorate_resilience::{NodeId, Time};
use quorate_ring::Ring;

use crate::pick::Slot;
use crate::schedule::{Schedule, below};
use crate::{NoBackend, Policy, Tried, affinity, tried};

pub(crate) struct Routes<T> {
    /// The usable backends, in order of preference. No tier is empty.
    pub(crate) tiers: Vec<Tier<T>>,
    /// Present under [`Policy::Affinity`].
    pub(crate) ring: Option<Ring>,
    /// The length of the backend list.
    pub(crate) backends: usize,
}

/// Backends of equal preference.
pub(crate) struct Tier<T> {
    /// In ID order.
    pub(crate) members: Vec<Member<T>>,
    schedule: Arc<Schedule>,
}

pub(crate) struct Member<T> {
    pub(crate) id: NodeId,
    pub(crate) slot: Arc<Slot<T>>,
    /// The configured weight times the slow-start step.
    weight: u64,
    /// The load that one request adds: the tier's highest weight divided by this one.
    pub(crate) cost: f32,
    /// The slow-start step as a fraction of the tier's highest.
    pub(crate) ramp: f32,
}

/// A usable backend, as the input to a [`Tier`].
pub(crate) struct Candidate<'a, T> {
    pub(crate) slot: &'a Arc<Slot<T>>,
    pub(crate) weight: u32,
    /// The slow-start step, 1 to 10.
    pub(crate) step: u32,
}

/// A SplitMix64 generator that threads share.
///
/// Racing threads may draw the same number. That does no harm here, and saves an atomic read-modify-write. The
/// alignment keeps its writes off the cache lines that picks only read.
#[repr(align(128))]
pub(crate) struct Random(pub(crate) AtomicU64);

impl<T> Routes<T> {
    /// Chooses a backend. `now` is set under [`Policy::PeakEwma`].
    #[inline]
    pub(crate) fn choose(
        &self,
        policy: Policy,
        tried: &Tried,
        random: &Random,
        now: Option<Time>,
    ) -> Result<&Arc<Slot<T>>, NoBackend> {
        for tier in &self.tiers {
            let member = match (&self.ring, tried.key) {
                (Some(ring), Some(key)) => affinity::choose(ring, tier, key, tried),
                _ if tried.is_empty() => Some(tier.first_attempt(policy, random, now)),
                _ => tier.retry(policy, tried, random, now),
            };
            if let Some(member) = member {
                return Ok(&member.slot);
            }
        }
        Err(match (self.backends, self.tiers.len()) {
            (0, _) => NoBackend::Empty,
            (_, 0) => NoBackend::Unavailable,
            _ => NoBackend::AllTried,
        })
    }
}

impl<T> Tier<T> {
    /// Builds a tier from candidates in ID order, or returns `None` if there are none.
    ///
    /// If `previous` has a tier with the same backends and weights, its round robin continues.
    pub(crate) fn new(
        candidates: &[Candidate<'_, T>],
        previous: &Routes<T>,
        random: &Random,
    ) -> Option<Self> {
        let weights: Vec<u64> =
            candidates.iter().map(|it| u64::from(it.weight) * u64::from(it.step)).collect();
        let (weight_max, step_max) = (*weights.iter().max()?, candidates.iter().map(|it| it.step).max()?);
        let members = candidates.iter().zip(&weights).map(|(candidate, weight)| Member {
            id: candidate.slot.id,
            slot: candidate.slot.clone(),
            weight: *weight,
            cost: weight_max as f32 / *weight as f32,
            ramp: candidate.step as f32 / step_max as f32,
        });
        let members: Vec<_> = members.collect();
        let identity = |member: &Member<T>| (member.id, member.weight);
        let same = previous
            .tiers
            .iter()
            .find(|tier| tier.members.iter().map(identity).eq(members.iter().map(identity)));
        let schedule = match same {
            Some(tier) => tier.schedule.clone(),
            None => Arc::new(Schedule::new(&weights, random.next() as u32)),
        };
        Some(Self { members, schedule })
    }

    #[inline]
    pub(crate) fn member(&self, id: NodeId) -> Option<&Member<T>> {
        self.members.get(self.members.binary_search_by_key(&id, |member| member.id).ok()?)
    }

    #[inline]
    fn first_attempt(&self, policy: Policy, random: &Random, now: Option<Time>) -> &Member<T> {
        match policy {
            Policy::RoundRobin | Policy::WeightedRoundRobin => &self.members[self.schedule.next()],
            Policy::LeastRequests => {
                self.least_loaded(&self.members[self.schedule.next()], &tried::NONE, random)
            }
            Policy::PowerOfTwo | Policy::PeakEwma | Policy::Affinity => {
                let [first, second] = self.schedule.sample(random.next());
                better(&self.members[first], &self.members[second], now)
            }
        }
    }

    /// Retries leave the round robin alone. Otherwise a failing backend's turn would come round again sooner.
    #[cold]
    fn retry(&self, policy: Policy, tried: &Tried, random: &Random, now: Option<Time>) -> Option<&Member<T>> {
        let first = self.sample_untried(tried, random)?;
        Some(match policy {
            Policy::RoundRobin | Policy::WeightedRoundRobin => first,
            Policy::LeastRequests => self.least_loaded(first, tried, random),
            Policy::PowerOfTwo | Policy::PeakEwma | Policy::Affinity => {
                better(first, self.sample_untried(tried, random)?, now)
            }
        })
    }

    /// A weighted random choice among the untried members.
    fn sample_untried(&self, tried: &Tried, random: &Random) -> Option<&Member<T>> {
        let is_untried = |member: &&Member<T>| !tried.contains(member.id);
        let mut draws = (0..4).map(|_| &self.members[self.schedule.sample(random.next())[0]]);
        draws.find(is_untried).or_else(|| {
            let mut untried = self.members.iter().filter(is_untried);
            let point = random.next().checked_rem(untried.clone().map(|member| member.weight).sum())?;
            let mut sum = 0;
            untried.find(|member| {
                sum += member.weight;
                point < sum
            })
        })
    }

    /// Keeps `first` if it is idle, so that shares follow the weights under light load.
    #[inline]
    fn least_loaded<'a>(&'a self, first: &'a Member<T>, tried: &Tried, random: &Random) -> &'a Member<T> {
        if first.slot.in_flight.count() == 0 {
            return first;
        }
        // A random start breaks ties fairly.
        let (front, back) = self.members.split_at(below(random.next() as u32, self.members.len()));
        let mut best = (first.load(), first);
        for member in back.iter().chain(front) {
            let load = member.load();
            if load < best.0 && !tried.contains(member.id) {
                best = (load, member);
                if load <= 1.0 {
                    break;
                }
            }
        }
        best.1
    }
}

impl<T> Member<T> {
    /// The load with one more request, at least 1.
    #[inline]
    fn load(&self) -> f32 {
        (self.slot.in_flight.count() + 1) as f32 * self.cost
    }

    #[inline]
    fn expected_latency(&self, now: Time) -> f32 {
        let queue = self.slot.in_flight.count() as f32 * self.cost;
        match self.slot.ewma.estimate(now) {
            Some(latency) => latency.max(1.0) * (1.0 + queue),
            // An unmeasured backend wins while it is idle, and then loses until its first response.
            None => queue * 1e15,
        }
    }
}

impl Random {
    #[inline]
    pub(crate) fn next(&self) -> u64 {
        let state = self.0.load(Relaxed).wrapping_add(0x9e37_79b9_7f4a_7c15);
        self.0.store(state, Relaxed);
        mix(state)
    }
}

/// The better of two choices: by latency if `now` is set, and otherwise by requests in flight.
#[inline]
fn better<'a, T>(first: &'a Member<T>, second: &'a Member<T>, now: Option<Time>) -> &'a Member<T> {
    let keep_first = match now {
        Some(now) => first.expected_latency(now) <= second.expected_latency(now),
        None => first.slot.in_flight.count() == 0 || first.load() <= second.load(),
    };
    if keep_first { first } else { second }
}

/// The SplitMix64 finaliser.
#[inline]
pub(crate) fn mix(word: u64) -> u64 {
    let word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ (word >> 31)
}
