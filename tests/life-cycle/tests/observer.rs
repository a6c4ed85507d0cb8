//! Follows one node's health, as a probe does. It checks that a ready node has its data, and that an unready
//! one says why.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate::cluster::{Cluster, Handle};
use quorate_life_cycle::{ADDED_SERVICE, Entrance, Floors, Load, Property};
use tokio::time::{Instant, sleep};

/// Why a node can be unhealthy.
#[derive(Clone, Copy, PartialEq, Debug)]
pub(crate) enum Cause {
    /// It has started, and is joining its peers or getting their data.
    Joining,
    NoMajority,
    Disk,
    Clock,
    Restore,
    AwaitsInit,
    /// A deploy has not given the service to all nodes yet.
    PeerLacksService,
}

impl Cause {
    fn is_named_in(self, reason: &str) -> bool {
        self.phrases().iter().any(|phrase| reason.contains(phrase))
    }

    fn phrases(self) -> &'static [&'static str] {
        match self {
            Self::Joining => &["catching up", "state transfer", "yet to give this node a vote"],
            Self::NoMajority => &["majority", "quorum"],
            Self::Disk => &["this node's disk", "check the disk"],
            Self::Clock => &["clock"],
            Self::Restore => &["restore"],
            Self::AwaitsInit => &["`quorate-admin init`"],
            Self::PeerLacksService => &["has not answered and may hold data"],
        }
    }
}

/// The causes that the test has given each node now, by the node's number.
#[derive(Clone, Default)]
pub(crate) struct Causes(Arc<Mutex<BTreeMap<usize, Vec<Cause>>>>);

impl Causes {
    pub(crate) fn add(&self, node: usize, cause: Cause) {
        self.0.lock().unwrap().entry(node).or_default().push(cause);
    }

    pub(crate) fn clear(&self) {
        self.0.lock().unwrap().clear();
    }

    pub(crate) fn of(&self, node: usize) -> Vec<Cause> {
        self.0.lock().unwrap().get(&node).cloned().unwrap_or_default()
    }
}

pub(crate) struct Observer {
    pub(crate) number: usize,
    pub(crate) node: Cluster,
    pub(crate) entrance: Arc<Entrance>,
    pub(crate) load: Load,
    pub(crate) causes: Causes,
    /// What was acknowledged before the node started.
    pub(crate) floors: Floors,
}

impl Observer {
    /// Each service is checked alone, so that one that is slow to become healthy hides no fault of another.
    pub(crate) async fn run(self) {
        let mut healthy = BTreeSet::new();
        // Since when each service has given a reason that names none of the causes.
        let mut unexplained = BTreeMap::new();
        while !self.is_stopping() {
            // The added service does not count in the node's health until `init` has created it.
            for service in self.node.status().services.into_iter().filter(|it| it.name != ADDED_SERVICE) {
                let name = service.name;
                let Err(reason) = service.health else {
                    unexplained.remove(&name);
                    if healthy.insert(name.clone()) {
                        self.load.check_loaded(&self.entrance, &name, &self.floors).await;
                    }
                    continue;
                };
                healthy.remove(&name);
                let causes = self.causes.of(self.number);
                if causes.iter().any(|cause| cause.is_named_in(&reason.to_string())) {
                    unexplained.remove(&name);
                } else if unexplained.entry(name.clone()).or_insert_with(Instant::now).elapsed()
                    >= PASSING_MAX
                {
                    unexplained.remove(&name);
                    let detail =
                        format!("node {} has the causes {causes:?}, but says: {reason}", self.number);
                    self.load.report(&name, Property::TrueReason, detail);
                }
            }
            sleep(PROBE_INTERVAL).await;
        }
    }

    fn is_stopping(&self) -> bool {
        self.node.health().is_err_and(|why| why.is_stopped() || why.to_string() == "the node is stopping")
    }
}

const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// A node passes through states such as an election on its way. Any reason may last this long.
const PASSING_MAX: Duration = Duration::from_secs(5);
