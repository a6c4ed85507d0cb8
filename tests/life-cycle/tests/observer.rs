//! Follows one node's health, as a probe does. It checks that a ready node has its data, and that an unready one says why.

use std::collections::BTreeMap;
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
}

impl Cause {
    /// A reason names the cause if it has one of these phrases.
    fn phrases(self) -> &'static [&'static str] {
        match self {
            Self::Joining => &["catching up", "state transfer", "yet to give this node a vote"],
            Self::NoMajority => &["majority", "quorum"],
            Self::Disk => &["this node's disk", "check the disk"],
            Self::Clock => &["clock"],
            Self::Restore => &["restore"],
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

    fn of(&self, node: usize) -> Vec<Cause> {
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
    pub(crate) async fn run(self) {
        let mut was_ready = false;
        // Since when each service has given a reason that names none of the causes.
        let mut unexplained = BTreeMap::new();
        loop {
            let health = self.node.health();
            let is_ready = health.is_ok();
            if is_ready && !was_ready {
                self.load.check_loaded(&self.entrance, &self.floors).await;
            }
            was_ready = is_ready;
            if is_ready
                || health.is_err_and(|why| why.is_stopped() || why.to_string() == "the node is stopping")
            {
                unexplained.clear();
            } else {
                self.check_reasons(&mut unexplained);
            }
            sleep(PROBE_INTERVAL).await;
        }
    }

    fn check_reasons(&self, unexplained: &mut BTreeMap<String, Instant>) {
        let causes = self.causes.of(self.number);
        let phrases = Vec::from_iter(causes.iter().flat_map(|cause| cause.phrases()));
        // The added service does not count in the node's health until all nodes run it.
        for service in self.node.status().services.into_iter().filter(|it| it.name != ADDED_SERVICE) {
            let reason = service.health.err().map(|why| why.to_string());
            let Some(reason) = reason.filter(|reason| !phrases.iter().any(|it| reason.contains(**it))) else {
                unexplained.remove(&service.name);
                continue;
            };
            let since = unexplained.entry(service.name.clone()).or_insert_with(Instant::now);
            if since.elapsed() >= PASSING_MAX {
                *since = Instant::now();
                let detail = format!("node {} has the causes {causes:?}, but says: {reason}", self.number);
                self.load.report(&service.name, Property::TrueReason, detail);
            }
        }
    }
}

const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// A node passes through states such as an election on its way. Any reason may last this long.
const PASSING_MAX: Duration = Duration::from_secs(5);
