//! Examines a stopped node's directory without changing it.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use quorate_operator::layout::{LEADERLESS_FILES, LOG_FOLDER, SHARDED_METADATA_GROUP, group_of};
use quorate_raft::Log;
use quorate_raft::recovery::offline::Replica;
use quorate_wal::overlay::Overlay;

use super::leaderless::LeaderlessFile;
use super::list::list;
use super::lock::lock;
use super::problem::{Kind, Problem};
use super::progress::Progress;
use super::service;
use super::store::{self, Store};
use crate::arguments::Source;
use crate::kind::Kind as ServiceKind;

/// What a directory holds. No node can start on it until this is dropped.
#[derive(Default)]
pub(super) struct Findings {
    pub(super) log: PathBuf,
    pub(super) groups: BTreeMap<u64, Replica>,
    pub(super) stores: Vec<Store>,
    pub(super) leaderless: Option<LeaderlessFile>,
    /// The files that a repair has renamed, with their sizes.
    pub(super) set_aside: BTreeMap<PathBuf, u64>,
    pub(super) problems: Vec<Problem>,
    /// Damage that loses no data.
    pub(super) warnings: Vec<String>,
    _lock: Option<fs::File>,
}

impl Findings {
    /// Reads the log and the store, which belongs to `group` unless the log has only one. The worst problem
    /// comes first.
    pub(super) fn of(source: &Source, group: u64, verify: bool) -> Result<Self, Problem> {
        let mut findings = Self::of_log(&source.path, verify)?;
        findings.check_log_is_whole()?;
        let is_alone = findings.groups.len() == 1 && findings.problems.is_empty();
        let group = findings.groups.keys().next().copied().filter(|_| is_alone).unwrap_or(group);
        findings.check_stores(&[group], source.store.as_deref(), verify);
        Ok(findings)
    }

    /// Reads the log of a `Cluster`'s node, and the files of all its services or of one. The worst problem
    /// comes first.
    pub(super) fn of_node(path: &Path, only: Option<&str>, verify: bool) -> Result<Self, Problem> {
        let mut findings = Self::of_log(path, verify)?;
        let log = findings.log.clone();
        let is_wanted = |service: &str| only.is_none_or(|only| only == service);
        findings.leaderless = LeaderlessFile::find(&log).filter(|file| is_wanted(&file.service));
        findings.check_log_is_whole()?;
        let mut services = findings.service_names();
        services.retain(|group, name| is_wanted(name) && findings.groups.contains_key(group));
        let mut groups = Vec::from_iter(services.into_keys());
        // `store.redb` is the name for a group that has no file of its own.
        let is_alone = findings.groups.len() == 1;
        groups.retain(|group| {
            is_alone || store::name(&log, *group) != "store.redb" || *group == group_of("store")
        });
        findings.check_stores(&groups, None, verify);
        if let Some(file) = findings.leaderless.take() {
            let directory =
                file.path.parent().filter(|it| !it.as_os_str().is_empty()).unwrap_or(Path::new("."));
            findings.note_set_aside(directory, &format!("{}{LEADERLESS_FILES}", file.service))?;
            findings.problems.extend(file.examine(verify).err());
            findings.problems.sort_by_key(|problem| problem.kind);
            findings.leaderless = Some(file);
        }
        Ok(findings)
    }

    fn check_log_is_whole(&mut self) -> Result<(), Problem> {
        if list(&self.log)?.iter().any(|name| name.starts_with(RESTORING)) {
            let problem = Kind::Damaged.because("a restore has not finished").at(self.log.display());
            self.problems.push(problem.remedy("repeat it, in a new directory if this one is refused"));
        }
        // A node with only a leaderless store has no group.
        let is_leaderless = |marker: &service::Marker| marker.kind == Some(ServiceKind::Leaderless);
        let needs_no_group =
            self.leaderless.is_some() && service::markers(&self.log).iter().all(is_leaderless);
        if self.groups.is_empty() && self.problems.is_empty() && !needs_no_group {
            let problem = match self.log.join("raft-identity").exists() {
                true => Kind::Damaged.because("a node has run here, but its log is gone or was set aside"),
                false => Kind::WrongPath.because("it holds no Raft log"),
            };
            self.problems.push(problem.at(self.log.display()));
        }
        Ok(())
    }

    /// Reads the stores of these groups, and reports each other database as not checked. `named` overrides a
    /// store's path.
    fn check_stores(&mut self, groups: &[u64], named: Option<&Path>, verify: bool) {
        let is_log_intact = self.problems.is_empty();
        let mut unchecked =
            Vec::from_iter(self.groups.iter().filter(|(_, it)| it.needs_database).map(|(id, _)| *id));
        for &group in groups {
            let name = store::name(&self.log, group);
            let store = named.map(Path::to_owned).or_else(|| store::find(&self.log, &name));
            let replica = self.groups.get(&group);
            let can_rebuild = is_log_intact
                && replica.is_some_and(|it| !it.is_quarantined && it.check_database(None).is_ok());
            let is_missing = store.is_none() && store::has_existed(&self.log, &name);
            match store.as_ref().map(|path| self.read_store(path, group, verify)) {
                Some(Err(problem)) if can_rebuild && problem.kind == Kind::Damaged => {
                    self.problems.push(problem.remedy(REBUILD))
                }
                Some(Err(problem)) => self.problems.push(problem),
                None if is_missing && can_rebuild => {
                    self.warnings.push(format!("{name} is missing; a restart rebuilds it from the log"));
                }
                None if is_missing && unchecked.contains(&group) => {
                    let problem = Kind::Damaged
                        .because(format_args!("{name} is missing, and the log cannot rebuild it"));
                    self.problems.push(problem);
                }
                _ => {}
            }
            if is_missing || store.is_some() {
                unchecked.retain(|other| *other != group);
            }
        }
        for group in unchecked {
            let text = format!("group {group} keeps its state in a database, and only its log was read");
            self.problems.push(Kind::Unchecked.because(text));
        }
        self.problems.sort_by_key(|problem| problem.kind);
    }

    /// Reads the log in `path` or in its subdirectory `log`. There may be none.
    pub(super) fn of_log(path: &Path, verify: bool) -> Result<Self, Problem> {
        let log = log_in(path)?;
        let lock = lock(&log).map_err(|error| Problem::io(&log, &error))?;
        let names = list(&log)?;
        let mut findings = Self { log: log.clone(), _lock: lock, ..Self::default() };
        findings.note_set_aside(&log, "")?;
        // Other programs also have a file named `store`.
        let has_store =
            fs::metadata(log.join("store")).is_ok_and(|file| file.is_file() && file.len() == STORE_BYTES);
        if has_store || names.iter().any(|name| is_segment(name) || name.ends_with(".sealed")) {
            let read = Progress::during("reading", &log, |progress| {
                findings.read_log(|| Overlay::new(&log, &names, progress.counter()), verify)
            });
            findings.problems.extend(read.err());
        }
        Ok(findings)
    }

    fn read_log(&mut self, disk: impl Fn() -> Overlay, verify: bool) -> Result<(), Problem> {
        // The node's own limits are unknown.
        let config = quorate_wal::Config {
            state_bytes_max: 1 << 20,
            sealed_bytes_max: u64::MAX,
            ..Default::default()
        };
        // The WAL comes first, because its errors tell more causes apart.
        let wal = quorate_wal::Log::with_disk(disk(), config.clone())?;
        if wal.streams().next().is_some() && wal.streams().all(|stream| wal.state(stream).is_none()) {
            return Err(Kind::WrongPath.because("this write-ahead log is not Raft's"));
        }
        // A snapshot's parts are large, and its group reads them.
        for name in wal.list_sealed()?.iter().filter(|name| verify && !name.contains("-p-")) {
            self.problems.extend(wal.read_sealed(name).err().map(Problem::from));
        }
        drop(wal);

        let log = Log::with_disk(disk(), config)?;
        for group in log.groups() {
            let storage = log.group(group);
            let replica = match storage.node_id() {
                Ok(_) => Replica::read(storage, verify).map_err(Problem::from),
                Err(_) => Err(Kind::NewerFormat
                    .because("its state is intact, but is from a newer release or is not Raft's")),
            };
            match replica {
                Ok(replica) => {
                    self.problems.extend(snapshot_problem(group, &replica));
                    self.groups.insert(group, replica);
                }
                Err(problem)
                    if self.problems.iter().any(|known| problem.message.contains(&known.message)) => {}
                Err(problem) => self.problems.push(problem.at(format_args!("group {group}"))),
            }
        }
        Ok(())
    }

    fn read_store(&mut self, path: &Path, group: u64, verify: bool) -> Result<(), Problem> {
        if let (Some(directory), Some(name)) = (path.parent(), path.file_name()) {
            let directory = if directory.as_os_str().is_empty() { Path::new(".") } else { directory };
            self.note_set_aside(directory, &name.to_string_lossy())?;
        }
        self.stores.push(store::examine(path, verify)?);
        let store = self.stores.last().expect("it was just added");
        match self.groups.get(&group) {
            Some(replica) => {
                store.check_fit(replica)?;
                if let Some(Problem { message, .. }) = snapshot_problem(group, replica) {
                    self.problems.retain(|problem| problem.message != message);
                    self.warnings
                        .push(format!("the store covers a damaged snapshot, so no data is lost: {message}"));
                }
                Ok(())
            }
            None if self.problems.is_empty() => Err(Kind::WrongPath
                .because(format_args!("the log has no group {group} for the store"))
                .remedy("name the store's group with --group")),
            None => Ok(()),
        }
    }

    fn note_set_aside(&mut self, directory: &Path, prefix: &str) -> Result<(), Problem> {
        for name in
            list(directory)?.iter().filter(|name| name.starts_with(prefix) && name.contains(".damaged"))
        {
            let path = directory.join(name);
            let bytes = fs::metadata(&path).map_or(0, |file| file.len());
            self.set_aside.insert(path, bytes);
        }
        Ok(())
    }

    /// The metadata group of quorate-sharded, which tags a replica's store ID with its distance from that
    /// group.
    pub(super) fn sharded_metadata(&self) -> Option<u64> {
        let mut tagged = self.groups.iter().filter(|(_, replica)| replica.store_tag != 0);
        tagged.find_map(|(id, replica)| id.checked_sub(replica.store_tag))
    }

    /// The first problem, other than a database that was not checked.
    pub(super) fn fault(&self) -> Option<Problem> {
        self.problems.iter().find(|problem| problem.kind != Kind::Unchecked).cloned()
    }

    /// The name of each service that has left a marker, by the group that records its members.
    pub(super) fn service_names(&self) -> BTreeMap<u64, String> {
        let entry = |service::Marker { service, kind }| match kind {
            Some(ServiceKind::Sharded) => (self.metadata_group(), service),
            _ => (group_of(&service), service),
        };
        service::markers(&self.log).into_iter().map(entry).collect()
    }

    /// The first group of the node's sharded service. A node without a vote in any range does not record it.
    pub(super) fn metadata_group(&self) -> u64 {
        self.sharded_metadata().unwrap_or(SHARDED_METADATA_GROUP)
    }
}

/// The log's directory: `path`, or its subdirectory `log`.
pub(super) fn log_in(path: &Path) -> Result<PathBuf, Problem> {
    let nested = path.join(LOG_FOLDER);
    let has_segments = list(path)?.iter().any(|name| is_segment(name));
    Ok(if !has_segments && nested.is_dir() { nested } else { path.to_owned() })
}

fn snapshot_problem(group: u64, replica: &Replica) -> Option<Problem> {
    Some(Kind::Damaged.because(replica.snapshot_damage.as_ref()?).at(format_args!("group {group}")))
}

fn is_segment(name: &str) -> bool {
    name.ends_with(".segment")
}

const REBUILD: &str = "move the store's file away and restart the node, which rebuilds it from the log; if a majority is lost, \
                       run `recover` before the restart";
/// The size of the file that holds a log's ID.
const STORE_BYTES: u64 = 48;
/// With a group's number, the name of a file that exists while that group is being restored.
pub(super) const RESTORING: &str = "raft-restoring-";
