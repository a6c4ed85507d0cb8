//! How a key's replicas are spread over zones and hosts.

use std::collections::BTreeMap;

use crate::types::view::{Member, Zone};

/// The topology of a key's replicas: how many are in each zone, and which share a host.
#[doc(alias = "topology")]
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Shape {
    zones: BTreeMap<Zone, u8>,
    /// For each host with several replicas, its zone and their number.
    pub(super) shared: Vec<(Zone, u8)>,
}

impl Shape {
    /// Creates a shape from replica counts per zone, with one host per replica.
    pub fn new(zones: impl IntoIterator<Item = (Zone, u8)>) -> Self {
        let mut shape = Self::default();
        for (zone, owners) in zones {
            let sum = shape.zones.entry(zone).or_default();
            *sum = sum.saturating_add(owners);
        }
        shape.zones.retain(|_, owners| *owners > 0);
        shape
    }

    /// Creates the shape of these replicas from their zones and hosts.
    ///
    /// Replicas on one host fail together, so a level requires as many hosts as replicas, or all hosts if
    /// there are fewer. With three replicas on two hosts, a quorum needs both hosts.
    pub fn of<'a>(owners: impl IntoIterator<Item = &'a Member>) -> Self {
        let mut machines: BTreeMap<(Zone, u64), u8> = BTreeMap::new();
        for owner in owners {
            let count = machines.entry((owner.zone, owner.host)).or_default();
            *count = count.saturating_add(1);
        }
        let machines: Vec<_> = machines.into_iter().map(|((zone, _), owners)| (zone, owners)).collect();
        let shared = machines.iter().filter(|(_, owners)| *owners > 1).copied().collect();
        Self { shared, ..Self::new(machines) }
    }

    /// Creates a shape with one zone and one host per replica.
    pub fn flat(owners: u8) -> Self {
        Self::new([(Zone::default(), owners)])
    }

    /// The total number of replicas.
    pub fn owners(&self) -> u16 {
        self.zones.values().map(|owners| u16::from(*owners)).sum()
    }

    /// The number of replicas in `zone`.
    pub fn owners_in(&self, zone: Zone) -> u8 {
        self.zones.get(&zone).copied().unwrap_or(0)
    }

    /// The zones that have replicas, with their counts.
    pub fn zones(&self) -> impl Iterator<Item = (Zone, u8)> + '_ {
        self.zones.iter().map(|(zone, owners)| (*zone, *owners))
    }
}
