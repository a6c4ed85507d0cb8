//! The backend list with its health, from which routes are built. Picks never touch it.

use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_resilience::{Health, Liveness, NodeId, Time};
use quorate_ring::KeyHash;

use crate::pick::Slot;
use crate::routes::{Candidate, Random, Routes, Tier};
use crate::{Backend, BackendState, BackendStatus, Config, Error, Policy, affinity};

pub(crate) struct Registry<T> {
    pub(crate) entries: BTreeMap<NodeId, Entry<T>>,
    pub(crate) health: Health,
    is_panicking: bool,
}

pub(crate) struct Entry<T> {
    pub(crate) slot: Arc<Slot<T>>,
    weight: u32,
    zone: Option<String>,
    /// Set by `Balancer::drain`.
    pub(crate) is_drained: bool,
    /// Never `Draining`.
    health: BackendState,
    /// The slow-start step, 1 to [`STEPS`].
    step: u32,
    /// Whether it joined an empty list and has not failed since, and so skips slow start.
    is_initial: bool,
}

impl<T> Registry<T> {
    pub(crate) fn new(health: Health) -> Self {
        Self { entries: BTreeMap::new(), health, is_panicking: false }
    }

    /// Adds backends that are not in the list yet, reweights the others, and returns the entries that are gone.
    pub(crate) fn replace<A>(
        &mut self,
        now: Time,
        backends: BTreeMap<NodeId, Backend<A>>,
        mut create: impl FnMut(NodeId, String, A) -> Slot<T>,
    ) -> Vec<Entry<T>> {
        let is_initial = self.entries.is_empty();
        let gone: Vec<NodeId> =
            self.entries.keys().copied().filter(|id| !backends.contains_key(id)).collect();
        gone.iter().for_each(|id| self.health.remove(*id));
        let gone = gone.iter().filter_map(|id| self.entries.remove(id)).collect();
        for (id, Backend { name, value, weight, zone }) in backends {
            let entry = self.entries.entry(id).or_insert_with(|| Entry {
                slot: Arc::new(create(id, name, value)),
                weight,
                zone: None,
                is_drained: false,
                health: BackendState::Unchecked,
                step: STEPS,
                is_initial,
            });
            (entry.weight, entry.zone) = (weight, zone);
            self.health.insert(now, id);
        }
        gone
    }

    pub(crate) fn entry(&mut self, name: String) -> Result<&mut Entry<T>, Error> {
        self.entries.get_mut(&id_of(&name)).ok_or(Error::UnknownBackend(name))
    }

    /// Records a failure after the successes that preceded it. Returns whether that ejected the backend.
    pub(crate) fn record_failure(&mut self, now: Time, slot: &Arc<Slot<T>>, config: &Config) -> bool {
        // A backend that was removed and added again does not inherit the failures of its old requests.
        if !self.entries.get(&slot.id).is_some_and(|entry| Arc::ptr_eq(&entry.slot, slot)) {
            return false;
        }
        let was_suspected = self.health.is_suspected(slot.id);
        report_successes(&mut self.health, now, slot, config);
        self.health.record(now, slot.id, false);
        self.health.is_suspected(slot.id) != was_suspected
    }

    pub(crate) fn record_successes(&mut self, now: Time, config: &Config) {
        self.entries.values().for_each(|entry| report_successes(&mut self.health, now, &entry.slot, config));
    }

    /// Brings each entry's health up to date. Returns whether the routes need a rebuild.
    pub(crate) fn refresh(&mut self, now: Time) -> bool {
        let view = self.health.view(now);
        let mut changed = std::mem::replace(&mut self.is_panicking, view.is_panicking) != view.is_panicking;
        for endpoint in view.endpoints {
            let Some(entry) = self.entries.get_mut(&endpoint.node) else { continue };
            let is_suspected = self.health.is_suspected(endpoint.node);
            let health = match (endpoint.is_ejected, is_suspected, endpoint.is_usable) {
                (true, ..) => BackendState::Ejected,
                (_, true, _) => BackendState::Unhealthy,
                (.., true) => BackendState::Healthy,
                _ => BackendState::Unchecked,
            };
            entry.is_initial &= !is_suspected;
            let step =
                if entry.is_initial { STEPS } else { (endpoint.weight.get() * STEPS / 1_000_000).max(1) };
            if health != entry.health {
                entry.log_change(health);
                if matches!(entry.health, BackendState::Ejected | BackendState::Unhealthy) {
                    // The penalty for its failures would keep a recovered backend idle.
                    entry.slot.ewma.reset();
                }
            }
            changed |= (health, step) != (entry.health, entry.step);
            (entry.health, entry.step) = (health, step);
        }
        changed
    }

    /// Builds the tiers: the local zone, the other zones, and backends that await their first check.
    pub(crate) fn routes(&self, config: &Config, previous: &Routes<T>, random: &Random) -> Routes<T> {
        let is_usable = |entry: &Entry<T>| self.is_panicking || entry.health == BackendState::Healthy;
        let is_local = |entry: &Entry<T>| config.zone.is_some() && entry.zone == config.zone;
        let weight = |entry: &Entry<T>| match config.policy {
            Policy::RoundRobin => entry.weight.min(1),
            _ => entry.weight,
        };
        let (mut local_healthy, mut local_total) = (0, 0);
        // New backends that await a check are no loss of capacity.
        for entry in self.entries.values().filter(|it| is_local(it) && it.health != BackendState::Unchecked) {
            let weight = u64::from(weight(entry));
            local_total += weight;
            local_healthy += if is_usable(entry) && !entry.is_drained { weight } else { 0 };
        }
        let prefers_local = config.zone_failover_below.is_reached(local_healthy, local_total);

        let mut tiers = [const { Vec::new() }; 3];
        for entry in self.entries.values().filter(|entry| !entry.is_draining()) {
            let tier = match entry.health {
                _ if is_usable(entry) => usize::from(prefers_local && !is_local(entry)),
                BackendState::Unchecked => 2,
                _ => continue,
            };
            tiers[tier].push(Candidate { slot: &entry.slot, weight: weight(entry), step: entry.step });
        }
        let ring = (config.policy == Policy::Affinity).then(|| {
            let weights: Vec<_> = self.entries.iter().map(|(id, entry)| (*id, entry.weight)).collect();
            affinity::ring(&weights, previous.ring.as_ref())
        });
        let tiers = tiers.iter().filter_map(|tier| Tier::new(tier, previous, random)).collect();
        Routes { tiers, ring, backends: self.entries.len() }
    }
}

impl<T> Entry<T> {
    pub(crate) fn status(&self) -> BackendStatus {
        BackendStatus {
            name: self.slot.name.clone(),
            weight: self.weight,
            zone: self.zone.clone(),
            state: if self.is_draining() { BackendState::Draining } else { self.health },
            in_flight: self.slot.in_flight.count(),
        }
    }

    fn is_draining(&self) -> bool {
        self.is_drained || self.weight == 0
    }

    fn log_change(&self, state: BackendState) {
        let backend = self.slot.name.as_str();
        match (self.health, state) {
            (BackendState::Unchecked, BackendState::Healthy) => {}
            (_, BackendState::Healthy) => tracing::info!(backend, "backend is back in service"),
            _ => tracing::warn!(backend, ?state, "backend is out of service"),
        }
    }
}

/// A backend's ID, which is the same in all processes.
pub(crate) fn id_of(name: &str) -> NodeId {
    NodeId::new(KeyHash::of(name.as_bytes()).get())
}

/// `Health` takes one result per call, so the batch is capped to bound the time under the lock.
fn report_successes<T>(health: &mut Health, now: Time, slot: &Slot<T>, config: &Config) {
    let successes = slot.in_flight.take_successes().min(SUCCESSES_MAX.max(config.outliers.minimum_calls));
    (0..successes).for_each(|_| health.record(now, slot.id, true));
}

const STEPS: u32 = 10;
const SUCCESSES_MAX: u64 = 4_096;
