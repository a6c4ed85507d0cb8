//! What this node says about itself. A stalled disk or a busy service leaves a gap in the report, and does
//! not hold it up.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::Metadata;
use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures_util::future::{join_all, join3};
use quorate_driver::init::Stage;
use quorate_operator::layout::LEADERLESS_FILE;
use quorate_operator::protocol::{Description, ServiceDescription};
use quorate_operator::report::{Fault, NodeReport, ReplicaReport, ServiceReport};
use tokio::time::{Instant, timeout};

use super::last_errors::LastErrors;
use crate::cluster::checks::Checks;
use crate::cluster::handles::Handles;
use crate::cluster::kind::Kind;
use crate::cluster::lifecycle::Lifecycle;
use crate::cluster::node::blocking;
use crate::cluster::operator::describe_services;
use crate::cluster::readiness::Readiness;
use crate::cluster::registry::Registry;
use crate::cluster::volume::Volume;
use crate::cluster::{Config, Status};

pub(in crate::cluster) struct Reporter {
    pub(in crate::cluster) config: Arc<Config>,
    pub(in crate::cluster) last_errors: LastErrors,
    registry: Arc<Registry>,
    handles: Arc<Handles>,
    lifecycle: Lifecycle,
    checks: Arc<Checks>,
    address: Option<String>,
    started: Instant,
    /// The services that have been healthy in this process.
    were_healthy: Mutex<BTreeSet<String>>,
    /// A stalled disk must hold one thread, and not one for each report.
    measuring: Arc<tokio::sync::Mutex<()>>,
}

#[derive(Default)]
struct Disk {
    used_bytes: Option<u64>,
    free_bytes: Option<u64>,
    /// The size of each file or folder in the node's directory.
    entries: BTreeMap<String, u64>,
}

impl Reporter {
    pub(in crate::cluster) fn new(
        config: Arc<Config>,
        Readiness { registry, lifecycle, checks }: Readiness,
        handles: Arc<Handles>,
        address: Option<String>,
    ) -> Self {
        let started = Instant::now();
        Self {
            config,
            last_errors: LastErrors::default(),
            registry,
            handles,
            lifecycle,
            checks,
            address,
            started,
            were_healthy: Mutex::default(),
            measuring: Arc::default(),
        }
    }

    /// Notes the end of each service's start or restore.
    pub(in crate::cluster) fn observe(&self, status: &Status) {
        let mut were_healthy = self.were_healthy.lock().unwrap_or_else(PoisonError::into_inner);
        for service in &status.services {
            if service.health.is_ok() && !were_healthy.contains(&service.name) {
                were_healthy.insert(service.name.clone());
            }
        }
    }

    /// The short form, which needs neither the disk nor a service's task.
    pub(in crate::cluster) fn describe(&self) -> Description {
        let mut checks = self.checks.results();
        checks.retain(|_, passes| !*passes);
        Description {
            services: describe_services(&self.registry),
            failing_checks: checks.into_keys().collect(),
        }
    }

    pub(in crate::cluster) async fn report(&self) -> NodeReport {
        let services = describe_services(&self.registry).into_iter().map(|service| self.service(service));
        #[cfg(feature = "kv-redb")]
        let jobs = super::jobs::reports(&self.handles, self.config.wall_clock.now());
        #[cfg(not(feature = "kv-redb"))]
        let jobs = std::future::ready(Vec::new());
        let (mut services, disk, jobs) = join3(join_all(services), self.disk(), jobs).await;
        for service in services.iter_mut().filter(|service| service.kind == Kind::QUORUM.name) {
            if let Some(replica) = &mut service.replica {
                replica.bytes = disk.entries.get(&format!("{}{LEADERLESS_FILE}", service.name)).copied();
            }
        }
        NodeReport {
            address: self.address.clone(),
            zone: self.config.zone.clone(),
            release: env!("CARGO_PKG_VERSION").to_owned(),
            size: self.config.size,
            uptime_seconds: self.started.elapsed().as_secs(),
            disk_used_bytes: disk.used_bytes,
            disk_free_bytes: disk.free_bytes,
            is_stopping: self.lifecycle.is_stopping() || self.registry.has_reserved_stop(),
            services,
            jobs,
            checks: self.checks.results(),
            unclaimed_backups: self.registry.unclaimed_backups(),
            last_errors: self.last_errors.all(),
        }
    }

    pub(in crate::cluster) async fn disk_used_bytes(&self) -> Option<u64> {
        self.disk().await.used_bytes
    }

    async fn service(&self, description: ServiceDescription) -> ServiceReport {
        let ServiceDescription { name, kind, is_required, problem } = description;
        let is_optional = self.registry.is_optional(&name);
        let has_stopped = self.registry.is_given_up(&name);
        let replica = if has_stopped { None } else { self.replica(&name).await };
        let stage = self.registry.stage(&name);
        let is_added = !is_required && stage == Some(Stage::Forming) && !self.config.removing.contains(&name);
        let awaits_init = stage == Some(Stage::AwaitsInit);
        let command_type = self.handles.lock().command_types.get(&name).cloned();
        ServiceReport {
            name,
            kind,
            is_required,
            problem,
            replica,
            is_added,
            awaits_init,
            command_type,
            is_optional,
            has_stopped,
        }
    }

    /// `None` while the service starts, or if it does not answer in time.
    async fn replica(&self, name: &str) -> Option<ReplicaReport> {
        let service = self.registry.service(name)?;
        let Ok(Ok(mut replica)) = timeout(PART_TIMEOUT, service.report()).await else { return None };
        let was_healthy = self.were_healthy.lock().unwrap_or_else(PoisonError::into_inner).contains(name);
        if !was_healthy && replica.fault.is_none() {
            replica.fault = Some(Fault::Rejoining);
        }
        Some(replica)
    }

    async fn disk(&self) -> Disk {
        let measured = async {
            let turn = Arc::clone(&self.measuring).lock_owned().await;
            let directory = self.config.directory.clone();
            let disk = blocking(move || {
                let _turn = turn;
                Disk::measure(&directory)
            });
            disk.await.unwrap_or_default()
        };
        timeout(PART_TIMEOUT, measured).await.unwrap_or_default()
    }
}

impl Disk {
    fn measure(directory: &Path) -> Self {
        let entries = sizes(directory);
        Self {
            used_bytes: entries.as_ref().map(|entries| entries.values().sum()),
            free_bytes: Volume::of(directory).map(|volume| volume.available_bytes),
            entries: entries.unwrap_or_default(),
        }
    }
}

/// It follows no link, and leaves out a file that is deleted meanwhile.
fn sizes(directory: &Path) -> Option<BTreeMap<String, u64>> {
    let mut entries = BTreeMap::new();
    for entry in directory.read_dir().ok()?.flatten() {
        let Ok(metadata) = entry.metadata() else { continue };
        let bytes = if metadata.is_dir() {
            sizes(&entry.path()).map_or(0, |entries| entries.values().sum())
        } else {
            allocated_bytes(&metadata)
        };
        entries.insert(entry.file_name().to_string_lossy().into_owned(), bytes);
    }
    Some(entries)
}

#[cfg(unix)]
fn allocated_bytes(metadata: &Metadata) -> u64 {
    std::os::unix::fs::MetadataExt::blocks(metadata) * 512
}

#[cfg(not(unix))]
fn allocated_bytes(metadata: &Metadata) -> u64 {
    metadata.len()
}

/// How long a report waits for each of its parts.
pub(super) const PART_TIMEOUT: Duration = Duration::from_millis(500);
