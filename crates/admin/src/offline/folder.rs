//! The folder of a `Cluster`'s backup, which has one `SERVICE.backup` for each service.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use quorate_core::internal::fs::rename_durably;
use serde_json::{Value, json};

use super::backup::AnyBackup;
use super::change::confirm;
use super::directory::list;
use super::problem::{Kind, Problem};
use super::progress::Progress;
use crate::output::{Report, printable, table};

/// A verified file of the folder.
struct Entry {
    service: String,
    path: PathBuf,
    bytes: u64,
}

/// Whether the path has backups, and is not a node's directory or a log, which can have some too.
pub(super) fn is_backup(path: &Path) -> bool {
    let Ok(names) = list(path) else { return false };
    let is_of_node =
        |name: &String| ["log", "lock", "store"].contains(&name.as_str()) || name.ends_with(".segment");
    names.iter().any(|name| name.ends_with(EXTENSION)) && !names.iter().any(is_of_node)
}

pub(super) fn verify(folder: &Path) -> Report {
    let entries = match read(folder) {
        Ok(entries) => entries,
        // As for a node's directory, a problem is the command's result.
        Err(problem) => {
            let json = json!({ "result": problem.kind.name(), "problems": [problem.json()] });
            return Report { text: problem.text(), json, status: problem.kind as u8 };
        }
    };
    let row =
        |entry: &Entry| [entry.service.clone(), entry.path.display().to_string(), entry.bytes.to_string()];
    Report {
        text: table(["SERVICE", "FILE", "BYTES"], entries.iter().map(row)) + "\nok\n",
        json: json!({ "result": "ok", "problems": [], "services": objects(&entries) }),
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
    let entries = read(folder)?;
    let names = Vec::from_iter(entries.iter().map(|entry| format!("`{}`", entry.service))).join(", ");
    let place = directory.display();
    eprintln!("{}", printable(&format!("This makes the node in {place} restore {names} at its next start.")));
    eprintln!("All writes after the backup are lost. Stop all old nodes first.");
    confirm(yes)?;
    let copied = Progress::during("copying", folder, |progress| copy(&entries, directory, progress));
    copied.map_err(|error| Problem::io(directory, &error))?;
    let text = format!(
        "{place} has the backup; start its node, and the others on empty directories, all with `await_restore`"
    );
    Ok(Report {
        text: printable(&text) + "\n",
        json: json!({ "result": "done", "problems": [], "services": objects(&entries) }),
        status: 0,
    })
}

/// Verifies each file, in the order of the names.
fn read(folder: &Path) -> Result<Vec<Entry>, Problem> {
    let mut names = list(folder)?;
    names.sort();
    let real = folder.canonicalize().map_err(|error| Problem::io(folder, &error))?;
    if real.extension().is_some_and(|extension| extension == "partial") {
        let problem = Kind::Damaged.because("this backup has not finished, so it may lack a service");
        return Err(problem.at(folder.display()).remedy("use another backup"));
    }
    let mut entries = Vec::new();
    for name in &names {
        let Some(service) = name.strip_suffix(EXTENSION) else { continue };
        let path = folder.join(name);
        AnyBackup::verify(&path)?.require_service(service).map_err(|problem| problem.at(path.display()))?;
        let bytes = path.metadata().map_err(|error| Problem::io(&path, &error))?.len();
        entries.push(Entry { service: service.to_owned(), path, bytes });
    }
    if entries.is_empty() {
        let problem = Kind::WrongPath.because("it has no file SERVICE.backup").at(folder.display());
        return Err(problem.remedy("name the folder of one backup"));
    }
    Ok(entries)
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
    fs::create_dir_all(&partial)?;
    for entry in entries {
        let mut options = File::options();
        // The node's own files are private too.
        #[cfg(unix)]
        std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
        let mut file = options
            .write(true)
            .create_new(true)
            .open(partial.join(format!("{}{EXTENSION}", entry.service)))?;
        progress.add(io::copy(&mut File::open(&entry.path)?, &mut file)?);
        file.sync_all()?;
    }
    sync_directory(&partial)?;
    rename_durably(&partial, &directory.join(STAGED))?;
    // The directory may be new.
    sync_directory(&directory.join(".."))
}

fn sync_directory(path: &Path) -> io::Result<()> {
    if cfg!(unix) { quorate_core::internal::fs::sync_directory(path) } else { Ok(()) }
}

fn objects(entries: &[Entry]) -> Value {
    let object = |entry: &Entry| json!({ "name": entry.service, "file": entry.path.to_string_lossy(), "bytes": entry.bytes });
    entries.iter().map(object).collect()
}

const EXTENSION: &str = ".backup";
/// Where a node looks for backups.
const STAGED: &str = "restore";
const PARTIAL: &str = "restore.partial";
