//! The commands that cover all services of a `Cluster`.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use futures_util::future::join_all;
use quorate_core::internal::fs::{private_directory, rename_durably, sync_name};
use quorate_operator::layout::BACKUP_FILE;
use quorate_operator::manifest::{Manifest, ManifestEntry};
use serde_json::{Value, json};

use super::nodes::{Node, Nodes, Service};
use super::service;
use crate::arguments::Command;
use crate::output::{Report, printable, table};
use crate::{Failure, commands};

pub(super) fn covers(command: &Command) -> bool {
    matches!(
        command,
        Command::Members | Command::Health | Command::SafeToStop { .. } | Command::Backup { .. }
    )
}

/// Runs a command that this module [`covers`].
pub(super) async fn run(nodes: &Nodes<'_>, command: &Command) -> Result<Report, Failure> {
    match command {
        Command::Members => Ok(members(nodes).await),
        Command::Health => Ok(health(nodes).await),
        Command::SafeToStop { node, wait, reserve } => {
            let ask = async |time| nodes.reserve_stop(*node, None, time).await;
            commands::safe_to_stop(ask, *node, *wait, *reserve).await
        }
        Command::Backup { file, without_history } => backup(nodes, file, *without_history).await,
        _ => unreachable!("the other commands act on one service"),
    }
}

async fn members(nodes: &Nodes<'_>) -> Report {
    let mut report = ask_each(nodes, &Command::Members).await;
    let mut all = BTreeMap::new();
    for service in items(&report.json["services"]) {
        for member in items(&service["members"]) {
            let object = json!({ "id": member["id"], "address": member["address"] });
            all.entry(member["id"].to_string()).or_insert(object);
        }
    }
    report.json["members"] = all.into_values().collect();
    report
}

async fn health(nodes: &Nodes<'_>) -> Report {
    let mut report = ask_each(nodes, &Command::Health).await;
    // A service lists only its members, so it does not show a node that cannot join.
    let mut rows = Vec::new();
    let mut objects = Vec::new();
    for node in &nodes.answering {
        for (service, problem) in node.problems() {
            let id = node.id.to_string();
            objects
                .push(json!({ "id": id, "address": node.address, "service": service, "problem": problem }));
            rows.push([id, node.address.clone(), service.to_owned(), problem.to_owned()]);
        }
        for check in &node.failing_checks {
            let id = node.id.to_string();
            let problem = format!("the application's check `{check}` does not pass; see the node's log");
            objects.push(json!({ "id": id, "address": node.address, "check": check, "problem": problem }));
            rows.push([id, node.address.clone(), "-".to_owned(), problem]);
        }
    }
    if !rows.is_empty() {
        report.text +=
            &format!("\nnodes that are not ready\n\n{}", table(["ID", "ADDRESS", "SERVICE", "REASON"], rows));
        report.status = 1;
    }
    // A node without a required service is not ready.
    if items(&report.json["services"]).next().is_none() {
        report.status = 1;
    }
    let services = || items(&report.json["services"]);
    let is_disputed = services().any(|service| service["disputed"] == true);
    // `None` is the least, so one service that cannot tell makes the figure unknown.
    let fault_tolerance = services().map(|service| service["fault_tolerance"].as_u64()).min().flatten();
    report.json["healthy"] = (report.status == 0).into();
    report.json["disputed"] = is_disputed.into();
    report.json["fault_tolerance"] = fault_tolerance.into();
    report.json["not_ready"] = objects.into();
    report
}

/// Gives each service a section. One service's failure does not hide the others.
async fn ask_each(nodes: &Nodes<'_>, command: &Command) -> Report {
    let Selection { required, left_out } = Selection::of(nodes);
    let results = join_all(required.iter().map(|service| service::run(nodes, service, command))).await;
    let mut sections = Vec::new();
    let mut objects = Vec::new();
    let mut status = 0;
    for (service, result) in required.iter().zip(results) {
        let mut report = result.unwrap_or_else(|error| Report {
            text: format!("error: {}\n", printable(&error.to_string())),
            ..Report::error(&error, 1)
        });
        let heading = printable(&format!("service {} ({})", service.name, service.kind_name));
        sections.push(format!("{heading}\n\n{}", report.text));
        report.json["name"] = service.name.as_str().into();
        report.json["kind"] = service.kind_name.as_str().into();
        objects.push(report.json);
        status = status.max(report.status);
    }
    let text = sections.join("\n") + &left_out_lines(&left_out);
    Report { text, json: json!({ "services": objects, "left_out": left_out }), status }
}

/// Writes the same folder as a scheduled backup. It gets its name only once it has all services, and
/// otherwise keeps those that could be read under its temporary name.
async fn backup(nodes: &Nodes<'_>, folder: &Path, without_history: bool) -> Result<Report, Failure> {
    let Selection { required, left_out } = Selection::of(nodes);
    if required.is_empty() {
        return Err(
            "no backup was made: each service is being added or removed; name one with --service".into()
        );
    }
    // This drops a trailing slash.
    let folder = PathBuf::from_iter(folder.components());
    let mut draft = Draft::create(&folder)?;
    let mut rows = Vec::new();
    let mut objects = Vec::new();
    let mut manifest = Manifest::unfinished(now(), None, required.iter().map(|service| service.name.clone()));
    // A killed program leaves the folder, which must not pass for complete under another name.
    draft.write(&manifest)?;
    let mut failures = Vec::new();
    for (service, entry) in required.iter().zip(&mut manifest.services) {
        let name = format!("{}{BACKUP_FILE}", service.name);
        if Path::new(&name).file_name().is_none_or(|file| *file != *name) {
            return Err(
                format!("no backup was made: a node gives `{}` as a service's name", service.name).into()
            );
        }
        let file = draft.path.join(&name);
        let command = Command::Backup { file: file.clone(), without_history };
        if let Err(error) = service::run(nodes, service, &command).await {
            let name = &service.name;
            let mut problems = nodes.answering.iter().flat_map(Node::problems);
            let problem = problems.find(|(other, _)| other == name);
            let cause =
                problem.map(|(_, problem)| format!(" (a node reports: {problem})")).unwrap_or_default();
            failures.push(format!("cannot back up `{name}`: {error}{cause}"));
            entry.error = Some(format!("{error}{cause}"));
            continue;
        }
        let bytes = file.metadata()?.len();
        *entry = ManifestEntry { name: service.name.clone(), bytes, error: None };
        let file = folder.join(name).display().to_string();
        objects.push(json!({ "name": service.name, "file": file, "bytes": bytes }));
        rows.push([service.name.clone(), file, bytes.to_string()]);
    }
    let failures = failures.join("; ");
    if rows.is_empty() {
        return Err(format!("no backup was made: {failures}").into());
    }
    draft.write(&manifest)?;
    if !failures.is_empty() {
        draft.is_kept = true;
        let path = draft.path.display();
        return Err(format!("the backup is partial, and {path} has the other services: {failures}").into());
    }
    rename_durably(&draft.path, &folder)?;
    Ok(Report {
        text: table(["SERVICE", "FILE", "BYTES"], rows) + &left_out_lines(&left_out),
        json: json!({ "folder": folder.to_string_lossy(), "services": objects, "left_out": left_out }),
        status: 0,
    })
}

#[expect(clippy::disallowed_methods, reason = "the manifest records the time of day")]
fn now() -> String {
    humantime::format_rfc3339_seconds(SystemTime::now().max(SystemTime::UNIX_EPOCH)).to_string()
}

/// A folder that is being written. Dropping it deletes the folder, unless that is kept or has been renamed.
struct Draft {
    path: PathBuf,
    is_kept: bool,
}

impl Draft {
    fn create(folder: &Path) -> Result<Self, String> {
        let mut path = folder.as_os_str().to_owned();
        path.push(".partial");
        let path = PathBuf::from(path);
        if let Some(taken) = [folder, &path].into_iter().find(|it| it.symlink_metadata().is_ok()) {
            return Err(format!("no backup was made: {} exists; name a new folder", taken.display()));
        }
        match private_directory().create(&path).and_then(|()| sync_name(&path)) {
            Ok(()) => Ok(Self { path, is_kept: false }),
            Err(error) => Err(format!("no backup was made: cannot create {}: {error}", path.display())),
        }
    }

    fn write(&self, manifest: &Manifest) -> io::Result<()> {
        let partial = self.path.join("manifest.partial");
        let mut file = fs::File::create(&partial)?;
        file.write_all(&serde_json::to_vec_pretty(manifest)?)?;
        file.sync_all()?;
        drop(file);
        rename_durably(&partial, &self.path.join(Manifest::FILE))
    }
}

impl Drop for Draft {
    fn drop(&mut self) {
        if !self.is_kept {
            // `verify` and `restore` refuse a folder with this name, so a failure does no harm.
            let _ = fs::remove_dir_all(&self.path);
        }
    }
}

/// The services that count, as in a node's own health and backups.
struct Selection {
    required: Vec<Service>,
    left_out: Vec<String>,
}

impl Selection {
    fn of(nodes: &Nodes<'_>) -> Self {
        let (required, others): (Vec<_>, Vec<_>) =
            nodes.services().into_iter().partition(|it| it.is_required);
        Self { required, left_out: others.into_iter().map(|service| service.name).collect() }
    }
}

fn left_out_lines(names: &[String]) -> String {
    let line = |name: &String| format!("\nleft out `{}`, which is being added or removed\n", printable(name));
    names.iter().map(line).collect()
}

fn items(array: &Value) -> impl Iterator<Item = &Value> {
    array.as_array().into_iter().flatten()
}
