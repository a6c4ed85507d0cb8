//! Examines a stopped node's directory without changing it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate_raft::Log;
use quorate_raft::recovery::offline::Replica;

use super::overlay::{Overlay, lock};
use super::problem::{Kind, Problem};
use super::progress::Progress;
use super::store::{self, Store};
use crate::arguments::Source;

/// What a directory holds. No node can start on it until this is dropped.
#[derive(Default)]
pub(super) struct Findings {
    pub(super) log: PathBuf,
    pub(super) groups: BTreeMap<u64, Replica>,
    pub(super) store: Option<Store>,
    /// The files that a repair has renamed, with their sizes.
    pub(super) set_aside: BTreeMap<PathBuf, u64>,
    pub(super) problems: Vec<Problem>,
    /// Damage that loses no data.
    pub(super) warnings: Vec<String>,
    _lock: Option<fs::File>,
}

impl Findings {
    /// Reads the log and the store, which belongs to `group` unless the log has only one. The worst problem comes first.
    pub(super) fn of(source: &Source, group: u64, verify: bool) -> Result<Self, Problem> {
        let mut findings = Self::of_log(&source.path, verify)?;
        if list(&findings.log)?.iter().any(|name| name.starts_with(RESTORING)) {
            let problem = Kind::Damaged.because("a restore has not finished").at(findings.log.display());
            findings.problems.push(problem.remedy("repeat it, in a new directory if this one is refused"));
        }
        if findings.groups.is_empty() && findings.problems.is_empty() {
            let problem = match findings.log.join("raft-identity").exists() {
                true => Kind::Damaged.because("a node has run here, but its log is gone or was set aside"),
                false => Kind::WrongPath.because("it holds no Raft log"),
            };
            findings.problems.push(problem.at(findings.log.display()));
        }
        let is_alone = findings.groups.len() == 1 && findings.problems.is_empty();
        let group = findings.groups.keys().next().copied().filter(|_| is_alone).unwrap_or(group);
        let name = store::name(&findings.log, group);
        let store = source.store.clone().or_else(|| store::find(&findings.log, &name));
        let can_rebuild = findings.problems.is_empty()
            && findings
                .groups
                .get(&group)
                .is_some_and(|it| !it.is_quarantined && it.check_database(None).is_ok());
        let is_missing = store.is_none() && store::has_existed(&findings.log, &name);
        match store.as_ref().map(|path| findings.read_store(path, group, verify)) {
            Some(Err(problem)) if can_rebuild && problem.kind == Kind::Damaged => findings.problems.push(problem.remedy(
                "move the store's file away and restart the node, which rebuilds it from the log; if a majority is lost, \
                 run `recover` before the restart",
            )),
            Some(Err(problem)) => findings.problems.push(problem),
            None if is_missing && can_rebuild => findings.warnings.push(format!("{name} is missing; a restart rebuilds it from the log")),
            _ => {}
        }
        for (id, _) in findings.groups.iter().filter(|(_, replica)| replica.needs_database) {
            if *id == group && is_missing {
                let lost =
                    Kind::Damaged.because(format_args!("{name} is missing, and the log cannot rebuild it"));
                findings.problems.extend((!can_rebuild).then_some(lost));
            } else if *id != group || store.is_none() {
                let text = format!("group {id} keeps its state in a database, and only its log was read");
                findings.problems.push(Kind::Unchecked.because(text));
            }
        }
        findings.problems.sort_by_key(|problem| problem.kind);
        Ok(findings)
    }

    /// Reads the log in `path` or in its subdirectory `log`. There may be none.
    pub(super) fn of_log(path: &Path, verify: bool) -> Result<Self, Problem> {
        let nested = path.join("log");
        let has_segments = list(path)?.iter().any(|name| is_segment(name));
        let log = if !has_segments && nested.is_dir() { nested } else { path.to_owned() };
        let lock = lock(&log).map_err(|error| Problem::io(&log, &error))?;
        let names = list(&log)?;
        let mut findings = Self { log: log.clone(), _lock: lock, ..Self::default() };
        findings.note_set_aside(&log, "")?;
        // Other programs also have a file named `store`.
        let has_store =
            fs::metadata(log.join("store")).is_ok_and(|file| file.is_file() && file.len() == STORE_BYTES);
        if has_store || names.iter().any(|name| is_segment(name) || name.ends_with(".sealed")) {
            let read = Progress::during("reading", &log, |progress| {
                findings.read_log(|| Overlay::new(&log, &names, progress), verify)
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
        let store = self.store.insert(store::examine(path, verify)?);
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

    /// The first problem, other than a database that was not checked.
    pub(super) fn fault(&self) -> Option<Problem> {
        self.problems.iter().find(|problem| problem.kind != Kind::Unchecked).cloned()
    }
}

fn snapshot_problem(group: u64, replica: &Replica) -> Option<Problem> {
    Some(Kind::Damaged.because(replica.snapshot_damage.as_ref()?).at(format_args!("group {group}")))
}

pub(super) fn list(directory: &Path) -> Result<Vec<String>, Problem> {
    let name = |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into_owned());
    fs::read_dir(directory)
        .and_then(|entries| entries.map(name).collect())
        .map_err(|error| Problem::io(directory, &error))
}

fn is_segment(name: &str) -> bool {
    name.ends_with(".segment")
}

/// The size of the file that holds a log's ID.
const STORE_BYTES: u64 = 48;
/// With a group's number, the name of a file that exists while that group is being restored.
pub(super) const RESTORING: &str = "raft-restoring-";
