//! The immutable routing table that picks read, and the policies that choose from it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use quorate_core::internal::splitmix;
use quorate_resilience::Time;
use quorate_resilience::health::NodeId;

use crate::affinity::Affinity;
use crate::pick::Slot;
use crate::results::Suspicion;
use crate::schedule::{Schedule, below};
use crate::{NoBackend, Policy, Tried, tried};

pub(crate) struct Routes<T> {
    /// The usable backends, in order of preference. No tier is empty.
    pub(crate) tiers: Vec<Tier<T>>,
    /// The ejected backends, and then those that fail their checks. No tier is empty.
    pub(crate) last_resort: Vec<Tier<T>>,
    /// Present under [`Policy::Affinity`].
    pub(crate) affinity: Option<Affinity>,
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

/// The backends that an attempt may go to.
#[derive(Clone, Copy)]
pub(crate) struct Eligible<'a> {
    tried: &'a Tried,
    suspicion_max: Suspicion,
}

/// A SplitMix64 generator that threads share.
///
/// Racing threads may draw the same number. That does no harm here, and saves an atomic read-modify-write.
/// The alignment keeps its writes off the cache lines that picks only read.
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
        let member = match (self.tiers.first(), &self.affinity, tried.key) {
            (None, ..) => None,
            _ if !tried.is_empty() => self.retry(&self.tiers, policy, tried, random, now),
            (Some(tier), Some(affinity), Some(key)) => affinity.choose(tier, key, Eligible::all()),
            (Some(tier), ..) => Some(tier.first_attempt(policy, random, now)),
        };
        member.map(|member| &member.slot).ok_or_else(|| self.no_backend(self.tiers.len()))
    }

    /// Like [`choose`](Self::choose), but goes on to the backends that are out of service.
    pub(crate) fn choose_last_resort(
        &self,
        policy: Policy,
        tried: &Tried,
        random: &Random,
        now: Option<Time>,
    ) -> Result<&Arc<Slot<T>>, NoBackend> {
        self.choose(policy, tried, random, now).or_else(|_| {
            let member = self.retry(&self.last_resort, policy, tried, random, now);
            member
                .map(|member| &member.slot)
                .ok_or(self.no_backend(self.tiers.len() + self.last_resort.len()))
        })
    }

    /// Chooses among the least suspected of the untried backends, since a request has few attempts.
    #[cold]
    fn retry<'a>(
        &self,
        tiers: &'a [Tier<T>],
        policy: Policy,
        tried: &Tried,
        random: &Random,
        now: Option<Time>,
    ) -> Option<&'a Member<T>> {
        [Suspicion::None, Suspicion::ErrorProne, Suspicion::Failing].into_iter().find_map(|suspicion_max| {
            let eligible = Eligible { tried, suspicion_max };
            tiers.iter().find_map(|tier| match (&self.affinity, tried.key) {
                (Some(affinity), Some(key)) => affinity.choose(tier, key, eligible),
                _ => tier.retry(policy, eligible, random, now),
            })
        })
    }

    fn no_backend(&self, tiers: usize) -> NoBackend {
        match (self.backends, tiers) {
            (0, _) => NoBackend::Empty,
            (_, 0) => NoBackend::Unavailable,
            _ => NoBackend::AllTried,
        }
    }
}

impl<T> Default for Routes<T> {
    fn default() -> Self {
        Self { tiers: Vec::new(), last_resort: Vec::new(), affinity: None, backends: 0 }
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
        let weight_max = *weights.iter().max()?;
        let step_max = candidates.iter().map(|it| it.step).max()?;
        let members = candidates.iter().zip(&weights).map(|(candidate, weight)| Member {
            id: candidate.slot.id,
            slot: candidate.slot.clone(),
            weight: *weight,
            cost: weight_max as f32 / *weight as f32,
            ramp: candidate.step as f32 / step_max as f32,
        });
        let members: Vec<_> = members.collect();
        let identity = |member: &Member<T>| (member.id, member.weight);
        let same = (previous.tiers.iter().chain(&previous.last_resort))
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
                self.least_loaded(&self.members[self.schedule.next()], Eligible::all(), random)
            }
            Policy::PowerOfTwo | Policy::PeakEwma | Policy::Affinity => {
                let [first, second] = self.schedule.sample(random.next());
                better(&self.members[first], &self.members[second], now)
            }
        }
    }

    /// Retries leave the round robin alone. Otherwise a failing backend's turn would come round again sooner.
    fn retry(
        &self,
        policy: Policy,
        eligible: Eligible<'_>,
        random: &Random,
        now: Option<Time>,
    ) -> Option<&Member<T>> {
        let first = self.sample(eligible, random)?;
        Some(match policy {
            Policy::RoundRobin | Policy::WeightedRoundRobin => first,
            Policy::LeastRequests => self.least_loaded(first, eligible, random),
            Policy::PowerOfTwo | Policy::PeakEwma | Policy::Affinity => {
                better(first, self.sample(eligible, random)?, now)
            }
        })
    }

    /// A weighted random choice among the eligible members.
    fn sample(&self, eligible: Eligible<'_>, random: &Random) -> Option<&Member<T>> {
        let is_eligible = |member: &&Member<T>| eligible.allows(member);
        let mut draws = (0..4).map(|_| &self.members[self.schedule.sample(random.next())[0]]);
        draws.find(is_eligible).or_else(|| {
            let mut members = self.members.iter().filter(is_eligible);
            let point = random.next().checked_rem(members.clone().map(|member| member.weight).sum())?;
            let mut sum = 0;
            members.find(|member| {
                sum += member.weight;
                point < sum
            })
        })
    }

    /// Keeps `first` if it is idle, so that shares follow the weights under light load.
    #[inline]
    fn least_loaded<'a>(
        &'a self,
        first: &'a Member<T>,
        eligible: Eligible<'_>,
        random: &Random,
    ) -> &'a Member<T> {
        if first.slot.in_flight.count() == 0 {
            return first;
        }
        // A random start breaks ties fairly.
        let (front, back) = self.members.split_at(below(random.next() as u32, self.members.len()));
        let mut best = (first.load(), first);
        for member in back.iter().chain(front) {
            let load = member.load();
            if load < best.0 && eligible.allows(member) && member.may_relieve(first) {
                best = (load, member);
                if load <= 1.0 {
                    break;
                }
            }
        }
        best.1
    }
}

impl Eligible<'_> {
    #[inline]
    fn all() -> Self {
        Self { tried: &tried::NONE, suspicion_max: Suspicion::Failing }
    }

    #[inline]
    pub(crate) fn allows<T>(self, member: &Member<T>) -> bool {
        !self.tried.contains(member.id)
            && (self.suspicion_max == Suspicion::Failing
                || !member.slot.is_suspected_beyond(self.suspicion_max))
    }
}

impl<T> Member<T> {
    /// Whether this backend may take a turn of `other`. One that fails fast looks idle, and would take them
    /// all.
    #[inline]
    fn may_relieve(&self, other: &Self) -> bool {
        let allowed = Suspicion::ErrorProne as u8;
        self.slot.suspicion.load(Relaxed) <= other.slot.suspicion.load(Relaxed).min(allowed)
    }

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
        splitmix(state)
    }
}

/// The better of two choices: by latency if `now` is set, and otherwise by requests in flight.
#[inline]
fn better<'a, T>(first: &'a Member<T>, second: &'a Member<T>, now: Option<Time>) -> &'a Member<T> {
    let is_first_better = match now {
        Some(now) => first.expected_latency(now) <= second.expected_latency(now),
        None if first.slot.in_flight.count() == 0 => return first,
        None => first.load() <= second.load(),
    };
    // `|` avoids a branch that would be mispredicted half of the time.
    if is_first_better | !second.may_relieve(first) { first } else { second }
}
