//! The folder of a `Cluster`'s backup, which has one `SERVICE.backup` for each service.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use quorate_core::internal::fs::{create_directory_durably, rename_durably};
use quorate_operator::layout::{BACKUP_FILE, RESTORE_FOLDER, is_service_name};
use quorate_operator::manifest::Manifest;
use serde_json::{Value, json};

use super::backup::{AnyBackup, WHOLE_STORE};
use super::change::confirm;
use super::describe::warning_lines;
use super::list::list;
use super::manifest;
use super::problem::{Kind, Problem};
use super::progress::Progress;
use crate::output::{Report, or_dash, printable, table};

/// A verified file of the folder.
struct Entry {
    service: String,
    path: PathBuf,
    bytes: u64,
    application_version: Option<u32>,
    is_leaderless: bool,
}

struct Folder {
    /// When the backup began.
    time: Option<String>,
    has_manifest: bool,
    entries: Vec<Entry>,
}

/// Whether the path has backups, and is not a node's directory or a log, which can have some too.
pub(super) fn is_backup(path: &Path) -> bool {
    let Ok(names) = list(path) else { return false };
    let is_of_node =
        |name: &String| ["log", "lock", "store"].contains(&name.as_str()) || name.ends_with(".segment");
    names.iter().any(|name| name.ends_with(BACKUP_FILE) || name == Manifest::FILE)
        && !names.iter().any(is_of_node)
}

/// Both `verify` and `inspect` read all files.
pub(super) fn examine(folder: &Path, verify: bool) -> Report {
    let Folder { time, has_manifest, entries } = match read(folder) {
        Ok(folder) => folder,
        // As for a node's directory, a problem is the command's result.
        Err(problem) => {
            let json = json!({ "result": problem.kind.name(), "problems": [problem.json()] });
            return Report { text: problem.text(), json, status: problem.kind as u8 };
        }
    };
    let text = if verify {
        let row = |entry: &Entry| {
            [entry.service.clone(), entry.path.display().to_string(), entry.bytes.to_string()]
        };
        table(["SERVICE", "FILE", "BYTES"], entries.iter().map(row))
    } else {
        let row = |entry: &Entry| {
            [
                entry.service.clone(),
                or_dash(time.as_ref()),
                or_dash(entry.application_version),
                entry.bytes.to_string(),
            ]
        };
        table(["SERVICE", "TIME", "APPLICATION", "BYTES"], entries.iter().map(row))
    };
    let warnings = if has_manifest { Vec::new() } else { vec![NO_MANIFEST.to_owned()] };
    Report {
        text: format!("{text}\n{}ok\n", warning_lines(&warnings)),
        json: json!({ "result": "ok", "problems": [], "warnings": warnings, "time": time, "services": objects(&entries) }),
        status: 0,
    }
}

/// Copies a backup into a node's empty directory, where the node restores it at its start.
pub(super) fn stage(folder: &Path, directory: &Path, yes: bool) -> Result<Report, Problem> {
    if folder.is_file() {
        let error = "name the folder that has each SERVICE.backup, or give --node to restore one Raft group from this file";
        eprintln!("error: {error}");
        return Ok(Report::error(&error, 2));
    }
    require_empty(directory)?;
    refuse_backups_of_members(folder)?;
    let entries = read(folder)?.entries;
    require_startable(&entries)?;
    let names = Vec::from_iter(entries.iter().map(|entry| format!("`{}`", entry.service))).join(", ");
    let place = directory.display();
    eprintln!("{}", printable(&format!("This makes the node in {place} restore {names} at its next start.")));
    eprintln!("All writes after the backup are lost. Stop all old nodes first.");
    confirm(yes)?;
    let total = entries.iter().map(|entry| entry.bytes).sum();
    let copied =
        Progress::up_to(Some(total), "copying", folder, |progress| copy(&entries, directory, progress));
    copied.map_err(|error| Problem::io(directory, &error))?;
    let text = format!("{place} has the backup; start its node, and the others on empty directories");
    Ok(Report {
        text: printable(&text) + "\n",
        json: json!({ "result": "done", "problems": [], "services": objects(&entries) }),
        status: 0,
    })
}

/// Verifies each file, in the order of the names.
fn read(folder: &Path) -> Result<Folder, Problem> {
    let mut names = list(folder)?;
    names.sort();
    let real = folder.canonicalize().map_err(|error| Problem::io(folder, &error))?;
    let manifest = manifest::read(folder)?;
    let bytes_of =
        |service: &str| Some(folder.join(format!("{service}{BACKUP_FILE}")).metadata().ok()?.len());
    let checked = manifest.as_ref().map_or(Ok(()), |manifest| manifest.check(bytes_of));
    if real.extension().is_some_and(|extension| extension == "partial") {
        let cause = checked.err().unwrap_or("this backup has not finished, so it may lack a service".into());
        return Err(Kind::Damaged.because(cause).at(folder.display()).remedy(OTHER_BACKUP));
    }
    checked
        .map_err(|cause| Kind::Damaged.because(cause).at(folder.display()).remedy(manifest::OTHER_COPY))?;
    let mut entries = Vec::new();
    for name in &names {
        let Some(service) = name.strip_suffix(BACKUP_FILE) else { continue };
        let path = folder.join(name);
        let backup = AnyBackup::verify(&path)?;
        backup.require_service(service).map_err(|problem| problem.at(path.display()))?;
        let bytes = path.metadata().map_err(|error| Problem::io(&path, &error))?.len();
        if manifest.as_ref().is_some_and(|manifest| manifest.services.iter().all(|it| it.name != service)) {
            let problem = Kind::Damaged.because("the file is from another backup, according to the manifest");
            return Err(problem.at(path.display()).remedy(manifest::OTHER_COPY));
        }
        let application_version = backup.application_version();
        let is_leaderless = backup.is_leaderless();
        entries.push(Entry { service: service.to_owned(), path, bytes, application_version, is_leaderless });
    }
    if entries.is_empty() {
        let problem = Kind::WrongPath.because("it has no file SERVICE.backup").at(folder.display());
        return Err(problem.remedy("name the folder of one backup"));
    }
    let has_manifest = manifest.is_some();
    let time = manifest.map(|manifest| manifest.time).or_else(|| time_in_name(real.file_name()?.to_str()?));
    Ok(Folder { time, has_manifest, entries })
}

/// Refuses a folder that has a directory from `quorum backup`. The restore would go on without that store.
fn refuse_backups_of_members(folder: &Path) -> Result<(), Problem> {
    let is_of_member = |name: &String| name.starts_with("node-") && name.ends_with(BACKUP_FILE);
    for name in list(folder)? {
        let path = folder.join(name);
        if list(&path).is_ok_and(|names| names.iter().any(is_of_member)) {
            let problem = Kind::WrongPath.because("it has a file for each node instead of a whole service");
            return Err(problem.at(path.display()).remedy(WHOLE_STORE));
        }
    }
    Ok(())
}

/// Refuses files that no program could start as services, and whose data would thus be left behind.
fn require_startable(entries: &[Entry]) -> Result<(), Problem> {
    if let Some(entry) = entries.iter().find(|entry| !is_service_name(&entry.service)) {
        let problem = Kind::WrongPath.because(format_args!("no service can be named `{}`", entry.service));
        return Err(problem.at(entry.path.display()).remedy(
            "name the file SERVICE.backup, where SERVICE has 1 to 64 lower-case ASCII letters, digits, - and _",
        ));
    }
    let mut stores = entries.iter().filter(|entry| entry.is_leaderless);
    if let (Some(first), Some(second)) = (stores.next(), stores.next()) {
        let problem = Kind::Refused.because(format_args!(
            "`{}` and `{}` are both leaderless stores, and a `Cluster` has only one",
            first.service, second.service
        ));
        return Err(problem.remedy("restore one of the two into another cluster"));
    }
    Ok(())
}

/// The name of a scheduled backup starts with its time, such as `20270103T160502.123Z`.
fn time_in_name(name: &str) -> Option<String> {
    let part = |start: usize, end: usize| name.get(start..end);
    let time =
        format!("{}-{}-{}:{}:{}Z", part(0, 4)?, part(4, 6)?, part(6, 11)?, part(11, 13)?, part(13, 15)?);
    humantime::parse_rfc3339(&time).is_ok().then_some(time)
}

/// The directory may be missing, be the root of a new volume, or have the leftovers of an interrupted copy.
fn require_empty(directory: &Path) -> Result<(), Problem> {
    if !directory.try_exists().map_err(|error| Problem::io(directory, &error))? {
        return Ok(());
    }
    match list(directory)?.iter().find(|name| *name != "lost+found" && *name != PARTIAL) {
        Some(name) => Err(Kind::Refused
            .because(format_args!("a restore needs an empty directory, and this one has `{name}`"))
            .at(directory.display())
            .remedy("move the node's whole directory away, or restore into a new directory")),
        None => Ok(()),
    }
}

/// The folder gets its name last, so that no node restores only some services.
fn copy(entries: &[Entry], directory: &Path, progress: &Progress) -> io::Result<()> {
    let partial = directory.join(PARTIAL);
    if partial.try_exists()? {
        fs::remove_dir_all(&partial)?;
    }
    create_directory_durably(&partial)?;
    for entry in entries {
        let mut options = File::options();
        // The node's own files are private too.
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let mut file = options
            .write(true)
            .create_new(true)
            .open(partial.join(format!("{}{BACKUP_FILE}", entry.service)))?;
        let original = File::open(&entry.path)?;
        // In pieces, so that the progress moves.
        while let copied @ 1.. = io::copy(&mut io::Read::take(&original, PIECE_BYTES), &mut file)? {
            progress.add(copied);
        }
        file.sync_all()?;
    }
    sync_directory(&partial)?;
    rename_durably(&partial, &directory.join(RESTORE_FOLDER))
}

fn sync_directory(path: &Path) -> io::Result<()> {
    if cfg!(unix) { quorate_core::internal::fs::sync_directory(path) } else { Ok(()) }
}

fn objects(entries: &[Entry]) -> Value {
    let object = |entry: &Entry| {
        json!({
            "name": entry.service, "file": entry.path.to_string_lossy(), "bytes": entry.bytes,
            "application_version": entry.application_version,
        })
    };
    entries.iter().map(object).collect()
}

const NO_MANIFEST: &str = "the folder has no manifest, so check that the table lists each service";
const OTHER_BACKUP: &str =
    "use another backup; to use these files, copy them into a new folder without manifest.json";
const PIECE_BYTES: u64 = 16 << 20;
const PARTIAL: &str = "restore.partial";
