//! Scheduled backups of a node's services.

mod attempts;
mod folder;
#[cfg(feature = "metrics")]
mod gauges;
mod retention;

use std::fmt;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use quorate_core::internal::with_sources;
use quorate_core::{ClusterId, InvalidConfig};
use quorate_kv::lock::job::{Job, Run, Runner, TaskResult};
use quorate_kv::{Kv, Op, Txn};
use quorate_transport::Transport;

use self::attempts::Attempts;
use self::folder::Folder;
use super::error::BoxError;
use super::manifest::{self, FolderBackup};
use super::registry::Registry;
use super::service::History;
use super::wall_clock::WallClock;
use super::{Cluster, Error, Handle};

/// When and where [`Cluster::schedule_backups`] writes backups.
#[derive(Clone)]
#[must_use = "pass it to `Cluster::schedule_backups`"]
pub struct Backups {
    directory: PathBuf,
    interval: Duration,
    timeout: Option<Duration>,
    keep: usize,
    history: History,
    upload: Option<Upload>,
}

type Upload = Arc<dyn Fn(Backup) -> BoxFuture<'static, TaskResult> + Send + Sync>;

/// A backup, for [`Backups::with_upload`]. It has each service, except for an
/// [optional](Cluster::set_optional) one that cannot be read.
#[derive(Clone, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub struct Backup {
    /// Its time in UTC, its cluster's ID and its series, such as
    /// `20270103T160502.123Z-80c1f3a97b52e604-5d0c7a11`. Names sort by the clocks of the nodes that wrote them.
    /// The name ends in `.partial` if an optional service is missing.
    pub name: String,
    /// The file `manifest.json`, and then one `SERVICE.backup` for each service. Upload them in this order, so
    /// that `quorate-admin verify` and a restore refuse a copy that was cut short. The paths are valid until
    /// the hook returns.
    pub files: Vec<PathBuf>,
}

impl Backups {
    /// Writes a backup into `directory` for each `interval`, of 100 ms to 365 days, and keeps the newest 24.
    pub fn new(directory: impl Into<PathBuf>, interval: Duration) -> Self {
        Self {
            directory: directory.into(),
            interval,
            timeout: None,
            keep: 24,
            history: History::Included,
            upload: None,
        }
    }

    /// Sets how many backups the directory keeps: at least 1. The oldest backup is deleted only after a new
    /// one has succeeded, so the directory needs room for that one, and for a failed attempt's partial backup.
    #[doc(alias = "retention")]
    pub fn keep(self, count: usize) -> Self {
        Self { keep: count, ..self }
    }

    /// Cancels a backup that takes longer than `timeout` with its upload, and begins another, as
    /// [`Job::with_timeout`] does.
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout: Some(timeout), ..self }
    }

    /// Leaves out the history of each key-value store, which can be much larger than its data. After a
    /// restore, earlier revisions count as compacted.
    pub fn without_history(self) -> Self {
        Self { history: History::Omitted, ..self }
    }

    /// Returns the schedule unchanged. Each backup has a `manifest.json`, which lists its other files.
    pub fn with_manifest(self) -> Self {
        self
    }

    /// Calls `upload` with each backup, for example to copy it to object storage.
    ///
    /// A backup counts only once `upload` has succeeded. After a failure, the job takes a new backup and
    /// calls `upload` again. `upload` is cancelled as any [job](quorate_kv::lock::job) is, so let it publish
    /// only complete copies. Set a [timeout](Self::with_timeout), so that an upload that hangs does not stop
    /// all backups.
    pub fn with_upload<F>(self, upload: impl Fn(Backup) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = TaskResult> + Send + 'static,
    {
        Self { upload: Some(Arc::new(move |backup| upload(backup).boxed())), ..self }
    }
}

impl fmt::Debug for Backups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Backups")
            .field("directory", &self.directory)
            .field("interval", &self.interval)
            .field("timeout", &self.timeout)
            .field("keep", &self.keep)
            .field("history", &self.history)
            .finish_non_exhaustive()
    }
}

/// # Scheduled backups
impl Cluster {
    /// Backs up all services, as a [job](Self::start_job) in `store`. Call it once on each node, after the
    /// services have started. The [manual](super::manual::embedding#schedule-backups) has an example with an
    /// upload.
    ///
    /// ```
    /// use std::time::Duration;
    /// use quorate::cluster::{Backups, Cluster, Error};
    ///
    /// async fn start(cluster: &Cluster) -> Result<(), Error> {
    ///     let kv = cluster.kv("kv").await?;
    ///     let hourly = Backups::new("/mnt/backups", Duration::from_secs(3600)).keep(48);
    ///     cluster.schedule_backups(&kv, hourly)?;
    ///     Ok(())
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// As for [`start_job`](Self::start_job). [`Error::Config`] also if this node already has a schedule
    /// whose runner has not stopped.
    #[cfg_attr(docsrs, doc(cfg(feature = "kv-redb")))]
    pub fn schedule_backups(&self, store: &Kv, backups: Backups) -> Result<Runner, Error> {
        InvalidConfig::require(backups.keep > 0, "keep", backups.keep, "at least 1")?;
        let has_directory = !backups.directory.as_os_str().is_empty();
        InvalidConfig::require(has_directory, "directory", &backups.directory, "a path")?;
        // Two schedules would compete for one lock, so one of them would never run.
        let earlier = self.handles.lock().backups.clone();
        let is_only = earlier.is_none_or(|runner| runner.health().is_err_and(|why| why.is_stopped()));
        InvalidConfig::require(is_only, "backups", format_args!("a second schedule"), "one for each node")?;

        let interval = backups.interval;
        let timeout = backups.timeout;
        let task = Arc::new(BackupTask {
            cluster: self.config.cluster_id()?,
            settings: backups,
            store: store.for_own_records(),
            registry: Arc::downgrade(&self.registry),
            transport: self.transport().as_ref().map(Arc::downgrade),
            clock: self.config.wall_clock.clone(),
        });
        let mut job = Job::every(JOB, interval, move |run| Arc::clone(&task).run(run));
        if let Some(timeout) = timeout {
            job = job.with_timeout(timeout);
        }
        let runner = self.start_job(store, job)?;
        self.handles.lock().backups = Some(runner.clone());
        #[cfg(feature = "metrics")]
        gauges::spawn(
            self.node_id(),
            store,
            interval,
            self.lifecycle.clone(),
            self.config.wall_clock.clone(),
        );
        Ok(runner)
    }
}

struct BackupTask {
    settings: Backups,
    cluster: ClusterId,
    store: Kv,
    /// These are weak, so that a job that the application keeps does not keep the services.
    registry: Weak<Registry>,
    /// `None` if the node had stopped.
    transport: Option<Weak<dyn Transport>>,
    clock: WallClock,
}

impl BackupTask {
    async fn run(self: Arc<Self>, run: Run) -> TaskResult {
        let series = self.series(&run).await?;
        let folder = Folder::new(self.settings.directory.clone(), self.cluster, series);
        let attempts = Attempts::load(&self.store, &run).await?;
        // A second backup of one run would push out that of another interval.
        let name = match folder.find(attempts.names()).await? {
            Some(name) => name,
            None => match self.write(&run, &folder, attempts).await? {
                Some(name) => name,
                None => return Ok(()),
            },
        };
        let newest = Op::put(NEWEST_KEY, folder::time_of(&name));
        if let Err(error) = folder.prune(self.settings.keep, self.clock.now(), Some(name)).await {
            run.warn(error.to_string());
        }
        // The backup exists, so a failure here must not fail the run.
        if let Err(error) = self.store.txn(Txn::new().when(run.is_held()).then(newest)).await {
            run.warn(format!("cannot record the time of the newest backup: {error}"));
        }
        Ok(())
    }

    /// Writes and uploads a backup, and returns its name if it is complete.
    ///
    /// An optional service must not keep the others from being uploaded. A backup without it stays partial, so
    /// that it pushes no backup with that service out.
    async fn write(
        &self,
        run: &Run,
        folder: &Folder,
        mut attempts: Attempts,
    ) -> Result<Option<String>, BoxError> {
        // This frees a full directory once the operator has lowered `keep`. The deletion after the backup
        // reports any failure.
        let _ = folder.prune(self.settings.keep, self.clock.now(), None).await;
        let (services, essential) = {
            let registry = self.registry.upgrade().ok_or(Error::Stopping)?;
            let transport = self.transport.as_ref().and_then(Weak::upgrade).ok_or(Error::Stopping)?;
            let services = manifest::services(&registry, &*transport).await?;
            let names = services.iter().map(|(name, _)| name);
            let essential = Vec::from_iter(names.filter(|name| !registry.is_optional(name)).cloned());
            (services, essential)
        };
        let started = self.clock.now();
        let names = Vec::from_iter(services.iter().map(|(name, _)| name.clone()));
        let mut draft = folder.begin(started, &names).await?;
        let backup_name = draft.name().to_owned();
        attempts.add(&self.store, run, &backup_name).await?;
        let backup = FolderBackup {
            folder: draft.path(),
            began: started,
            sequence: Some(draft.sequence()),
            history: self.settings.history,
        };
        if let Err(error) = backup.write(services).await {
            // This attempt's files replace those of earlier ones.
            let _ = folder.prune(self.settings.keep, self.clock.now(), None).await;
            // A failure passes the job on, and the next node may be able to read each service.
            if attempts.names().len() < ATTEMPTS_FOR_PARTIAL {
                return Err(error.into());
            }
            let Some(partial) = folder.partial_with(&draft, essential).await? else {
                return Err(error.into());
            };
            self.upload(partial).await?;
            run.warn(format!("the backup has only the other services: {error}"));
            return Ok(None);
        }
        if self.settings.upload.is_some() {
            self.upload(folder.set_pending(&mut draft).await?).await?;
        }
        let path = folder.finish(draft).await?;
        tracing::info!(path = %path.display(), "wrote a backup");
        Ok(Some(backup_name))
    }

    async fn upload(&self, backup: Backup) -> TaskResult {
        let Some(upload) = &self.settings.upload else { return Ok(()) };
        upload(backup)
            .await
            .map_err(|error| format!("cannot upload the backup: {}", with_sources(&*error)).into())
    }

    /// Returns the random number that the backups of this store have in common, and chooses it for the first
    /// backup.
    ///
    /// A restore keeps the number. A cluster that starts empty under the old name gets a new one, so it
    /// deletes no backup of the lost data.
    async fn series(&self, run: &Run) -> Result<u32, BoxError> {
        let stored = self.store.get(SERIES_KEY).await?;
        let parsed =
            stored.and_then(|entry| u32::from_str_radix(std::str::from_utf8(&entry.value).ok()?, 16).ok());
        if let Some(series) = parsed {
            return Ok(series);
        }
        let series = getrandom::u32().map_err(|error| format!("cannot get a random number: {error}"))?;
        let record = Op::put(SERIES_KEY, format!("{series:08x}"));
        let recorded = self.store.txn(Txn::new().when(run.is_held()).then(record)).await?;
        if recorded.succeeded { Ok(series) } else { Err("the job has passed to another node".into()) }
    }
}

const JOB: &str = "quorate-backups";
/// From this attempt on, a run accepts a backup that lacks optional services.
const ATTEMPTS_FOR_PARTIAL: usize = 3;
/// When the newest successful backup began, in the form of RFC 3339.
pub(super) const NEWEST_KEY: &str = "quorate/backups/newest";
/// The series of this store's backups, in hexadecimal.
const SERIES_KEY: &str = "quorate/backups/series";
