//! The commands that work on a leaderless store's backup files.

use std::path::{Path, PathBuf};

use quorate_quorum::storage::Tenant;
use quorate_quorum::storage::backup::BackupInfo;
use serde_json::json;

use crate::Failure;
use crate::output::{Report, or_dash, table};

pub(super) fn verify(files: &[PathBuf]) -> Result<Report, Failure> {
    let mut rows = Vec::new();
    let mut objects = Vec::new();
    for path in files {
        let info = read(path)?;
        let file = path.display().to_string();
        let node = info.node.map(|node| node.to_string());
        let time = info.time.map(|time| humantime::format_rfc3339_seconds(time).to_string());
        let is_complete = info.is_complete();
        objects.push(json!({ "file": file, "node": node, "time": time, "complete": is_complete }));
        rows.push([file, or_dash(node), or_dash(time), if is_complete { "yes" } else { "no" }.to_owned()]);
    }
    let text = table(["FILE", "NODE", "TIME", "COMPLETE"], rows);
    Ok(Report { text, json: json!({ "result": "ok", "files": objects }), status: 0 })
}

#[cfg(feature = "quorum-redb")]
pub(super) fn restore(backup: &Path, storage: &Path) -> Result<Report, Failure> {
    use crate::output::printable;

    let info = read(backup)?;
    let name = storage.display();
    if storage.symlink_metadata().is_ok() {
        return Err(format!(
            "nothing was restored: {name} exists; name the storage's file, and move an old one away"
        )
        .into());
    }
    write_storage(backup, storage).map_err(|error| format!("{name} was not restored: {error}"))?;

    let owner = match info.node {
        _ if info.is_whole_store() => "one node, with any ID,".to_owned(),
        Some(node) => format!("node {node}"),
        None => "the node that made the backup".to_owned(),
    };
    let mut text = printable(&format!("restored {name}; only {owner} can start on it")) + "\n";
    if !info.is_complete() {
        text += "the backup is not known to be complete, so the node may first catch up from the others\n";
    }
    let node = info.node.map(|node| node.to_string());
    Ok(Report {
        text,
        json: json!({ "result": "done", "node": node, "complete": info.is_complete() }),
        status: 0,
    })
}

#[cfg(not(feature = "quorum-redb"))]
pub(super) fn restore(_: &Path, _: &Path) -> Result<Report, Failure> {
    let error = "this build cannot write a leaderless store's file; build it with the feature `quorum-redb`";
    eprintln!("error: {error}");
    Ok(Report::error(&error, 2))
}

/// The file gets its name only once it is whole, so an interrupted restore can be repeated.
#[cfg(feature = "quorum-redb")]
fn write_storage(backup: &Path, storage: &Path) -> Result<(), Failure> {
    use std::fs;

    use quorate_quorum::storage::internal::file::sync_name;
    use quorate_quorum::storage::{Redb, backup};

    let mut partial = storage.as_os_str().to_owned();
    partial.push(".restoring");
    let partial = PathBuf::from(partial);
    if let Some(directory) = storage.parent() {
        quorate_core::internal::fs::create_directory_durably(&directory.join("."))?;
    }
    if partial.exists() {
        fs::remove_file(&partial)?;
    }
    let restored = backup::restore(backup, &mut Redb::open(&partial)?);
    if restored.is_err() {
        let _ = fs::remove_file(&partial);
    }
    restored?;
    fs::rename(&partial, storage)?;
    Ok(sync_name(storage)?)
}

fn read(path: &Path) -> Result<BackupInfo, Failure> {
    if path.is_dir() {
        return Err(format!("{} is a directory; name a node's file in it", path.display()).into());
    }
    let info = BackupInfo::read(path)?;
    if info.style.is_some_and(|style| style != Tenant::Quorums) {
        return Err(format!("{} is a backup of another replication style", path.display()).into());
    }
    Ok(info)
}
