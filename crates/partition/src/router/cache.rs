//! What a router knows: the map, newer descriptors, leaders and failed nodes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::{ClusterId, NodeId, Rng};
use tokio::time::Instant;

use super::{Config, RefreshError, Route};
use crate::{Delta, Error, Partition, PartitionId, PartitionMap, Redirect};

pub(super) struct Cache {
    pub(super) map: Arc<PartitionMap>,
    /// Descriptors from redirects that are newer than the map. They keep a partition reachable before the
    /// authority has recorded a step.
    hints: VecDeque<Partition>,
    /// The node to try first, where it is not the first replica.
    preferred: BTreeMap<PartitionId, NodeId>,
    /// The nodes whose latest request failed, and when they were last tried.
    suspects: BTreeMap<NodeId, Instant>,
    /// The nodes that have failed a request since the latest fetch ended.
    pub(super) failed_since_fetch: BTreeSet<NodeId>,
    avoid_for: Duration,
    /// Partitions whose replicas have all failed since the map changed. Nodes that are gone send no
    /// redirects.
    outdated: BTreeSet<PartitionId>,
    /// Whether the refresh before the latest retrial has failed or was dropped. The next retrial then goes
    /// without one, so that a source that hangs cannot keep calls from a node.
    pub(super) skips_refresh: bool,
    /// The number of the latest claim of the right to fetch.
    pub(super) claims: u64,
    /// When that claim was last renewed, unless it has ended.
    pub(super) claim_renewed: Option<Instant>,
    /// When the source was last asked.
    pub(super) fetch_started: Option<Instant>,
    pub(super) fetches: u64,
    pub(super) last_fetch: Result<(), RefreshError>,
    pub(super) rng: Rng,
}

impl Cache {
    pub(super) fn new(map: PartitionMap, config: &Config) -> Self {
        Self {
            map: Arc::new(map),
            hints: VecDeque::new(),
            preferred: BTreeMap::new(),
            suspects: BTreeMap::new(),
            failed_since_fetch: BTreeSet::new(),
            avoid_for: config.avoid_for,
            outdated: BTreeSet::new(),
            skips_refresh: false,
            claims: 0,
            claim_renewed: None,
            fetch_started: None,
            fetches: 0,
            last_fetch: Ok(()),
            rng: Rng::from_seed(config.seed),
        }
    }

    /// The route after the redirect `last`.
    pub(super) fn route(&self, key: &[u8], last: Option<&Redirect>) -> Route {
        let partition = self.partition(key);
        let replicas = partition.replicas();
        let preferred = self.preferred.get(&partition.id);
        let first = replicas.iter().position(|node| Some(node) == preferred).unwrap_or(0);
        let is_usable = |node: &&NodeId| {
            last == Some(&Redirect::NotLeader(Some(**node)))
                || self.suspects.get(node).is_none_or(|since| since.elapsed() >= self.avoid_for)
        };
        let node = replicas[first..].iter().chain(&replicas[..first]).find(is_usable);
        Route { node: *node.unwrap_or(&replicas[first]), partition: partition.clone() }
    }

    /// Like `route`, for a request that is sent. Also returns whether it gives a suspect another try. Other
    /// calls go on avoiding that node until it has answered.
    pub(super) fn dispatch(&mut self, key: &[u8], last: Option<&Redirect>) -> (Route, bool) {
        let route = self.route(key, last);
        let tried = self.suspects.get_mut(&route.node).map(|since| std::mem::replace(since, Instant::now()));
        (route, tried.is_some_and(|at| at.elapsed() >= self.avoid_for))
    }

    /// Whether to refresh the map before a suspect gets another try.
    pub(super) fn begin_retrial(&mut self) -> bool {
        self.skips_refresh = !self.skips_refresh;
        self.skips_refresh
    }

    /// Whether the key's only route is a node that calls still avoid, and that may have left the map since
    /// the latest fetch.
    pub(super) fn has_only_failed_route(&self, key: &[u8]) -> bool {
        if self.failed_since_fetch.is_empty() {
            return false;
        }
        let node = self.route(key, None).node;
        self.failed_since_fetch.contains(&node)
            && self.suspects.get(&node).is_some_and(|since| since.elapsed() < self.avoid_for)
    }

    pub(super) fn take_outdated(&mut self, key: &[u8]) -> bool {
        !self.outdated.is_empty() && self.outdated.remove(&self.partition(key).id())
    }

    fn partition(&self, key: &[u8]) -> &Partition {
        self.map.scheme().with_position(key, |position| {
            let hints = self.hints.iter().filter(|hint| hint.covers(position));
            hints.fold(self.map.at(position), |best, hint| if hint.epoch > best.epoch { hint } else { best })
        })
    }

    pub(super) fn foreign_cluster(&self, redirect: &Redirect) -> Option<ClusterId> {
        let Redirect::Stale(partitions) = redirect else { return None };
        partitions
            .iter()
            .map(Partition::cluster)
            .find(|it| ![self.map.cluster(), ClusterId::default()].contains(it))
    }

    /// Returns whether the map is so far behind that hints were dropped.
    pub(super) fn learn(&mut self, key: &[u8], route: &Route, redirect: &Redirect) -> bool {
        match redirect {
            Redirect::NotLeader(Some(leader))
                if *leader != route.node && route.partition.replicas.contains(leader) =>
            {
                self.preferred.insert(route.partition.id, *leader);
            }
            Redirect::Stale(partitions) => {
                for new in partitions {
                    let newer = new.scheme == self.map.scheme()
                        && new.epoch > self.map.at(new.start()).epoch
                        && !self.hints.iter().any(|hint| hint.id == new.id && hint.epoch >= new.epoch);
                    if newer {
                        self.hints.retain(|hint| hint.id != new.id);
                        self.hints.push_back(new.clone());
                    }
                }
                if *self.partition(key) == route.partition {
                    self.skip(route);
                }
            }
            Redirect::Unavailable => self.suspect(route),
            Redirect::NotLeader(_) => self.skip(route),
        }
        let excess = self.hints.len().saturating_sub(HINTS_MAX);
        self.hints.drain(..excess);
        excess > 0
    }

    pub(super) fn trust(&mut self, node: NodeId) {
        self.suspects.remove(&node);
        self.failed_since_fetch.remove(&node);
    }

    pub(super) fn fail(&mut self, route: &Route) {
        self.suspect(route);
        if route.partition.replicas.iter().all(|node| self.suspects.contains_key(node)) {
            self.outdated.insert(route.partition.id);
        }
    }

    fn suspect(&mut self, route: &Route) {
        self.suspects.insert(route.node, Instant::now());
        self.failed_since_fetch.insert(route.node);
        self.skip(route);
    }

    /// Prefers the replica after the route's, unless another call has already chosen a sound one.
    fn skip(&mut self, route: &Route) {
        let replicas = route.partition.replicas();
        let index = replicas.iter().position(|node| *node == route.node).unwrap_or(0);
        let preferred = self.preferred.entry(route.partition.id).or_insert(route.node);
        if *preferred == route.node || !replicas.contains(preferred) || self.suspects.contains_key(preferred)
        {
            *preferred = replicas[(index + 1) % replicas.len()];
        }
    }

    pub(super) fn apply(&mut self, delta: &Delta) -> Result<(), Error> {
        let Self { map, hints, preferred, outdated, .. } = self;
        let version = map.version();
        Arc::make_mut(map).apply(delta)?;
        if map.version() > version {
            outdated.clear();
            hints.retain(|hint| hint.epoch > map.at(hint.start()).epoch);
            preferred.retain(|id, _| map.get(*id).is_some() || hints.iter().any(|hint| hint.id == *id));
        }
        Ok(())
    }
}

const HINTS_MAX: usize = 32;
