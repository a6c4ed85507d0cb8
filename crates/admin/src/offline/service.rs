//! The services of `quorate::Cluster` in a node's directory, and `delete-service`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use super::change::{Plan, open};
use super::directory::{Findings, list};
use super::problem::{Kind, Problem};
use crate::arguments::group_of;
use crate::output::Report;

/// The name of each service that has left a marker beside this log, by its group.
pub(super) fn names(log: &Path) -> BTreeMap<u64, String> {
    let files = node_directory(log).and_then(|directory| list(&directory).ok()).unwrap_or_default();
    let markers = files.iter().filter(|file| file.ends_with(JOINED) || file.ends_with(PENDING));
    let services = markers.filter_map(|marker| marker.split_once('.')).map(|(service, _)| service);
    services.map(|service| (group_of(service), service.to_owned())).collect()
}

/// A clause that lists the services, for the refusal of a name or group. It is empty if there are none.
pub(super) fn listing(log: &Path) -> String {
    let sorted = BTreeSet::from_iter(names(log).into_values());
    let quoted = Vec::from_iter(sorted.iter().map(|name| format!("`{name}`")));
    if quoted.is_empty() { String::new() } else { format!("; its services are {}", quoted.join(", ")) }
}

/// Leaves the marker that names a restored service. The node replaces it when it starts the service.
pub(super) fn mark_restored(log: &Path, service: &str) -> Result<(), Problem> {
    let Some(directory) = node_directory(log) else { return Ok(()) };
    let marker = directory.join(format!("{service}{PENDING}"));
    fs::write(&marker, "").map_err(|error| Problem::io(&marker, &error))
}

/// Deletes one service's data, and leaves the node's other services as they are.
pub(super) fn delete(path: &Path, service: Option<&str>, force: bool, yes: bool) -> Result<Report, Problem> {
    let findings = Findings::of_log(path, false)?;
    findings.fault().map_or(Ok(()), Err)?;
    let log = findings.log.clone();
    let directory = node_directory(&log).ok_or_else(|| {
        Kind::WrongPath.because("it is not the directory of a node of `quorate::Cluster`").at(path.display())
    })?;
    let refuse = |problem: &str| {
        Kind::Refused.because(format_args!("{problem}{}", listing(&log))).remedy("name one with --service")
    };
    let service = service.ok_or_else(|| refuse("no service was named"))?;
    let group = group_of(service);
    let replica = findings.groups.get(&group);
    let mut files = list(&directory)?;
    files.retain(|file| belongs_to(file, service) && !directory.join(file).is_dir());
    if replica.is_none() && files.is_empty() {
        return Err(refuse(&format!("this node has no data of `{service}`")));
    }

    // A leaderless store that was just restored has its file, but no marker yet.
    let is_kind = |kind: &str| files.iter().any(|file| file.starts_with(&format!("{service}.{kind}.")));
    if is_kind("sharded") {
        let problem = Kind::Refused.because(format_args!("`{service}` is a sharded service"));
        return Err(problem.remedy("replace each node's directory in turn"));
    }
    if !force && replica.is_some_and(|replica| replica.is_only_copy()) {
        let problem = Kind::Refused.because(format_args!("this node has the only copy of `{service}`"));
        return Err(
            problem.remedy("after a recovery, run this on the other nodes; to lose the data, add --force")
        );
    }
    if !force && is_kind("quorum") {
        let problem =
            format!("`{service}` is a leaderless store, so this node may have the only copy of some keys");
        return Err(Kind::Refused.because(problem).remedy("to delete it anyway, add --force"));
    }

    let has_group = replica.is_some();
    let last = replica.map(|replica| replica.last).unwrap_or_default();
    let node = findings.groups.values().find_map(|replica| replica.node).unwrap_or_default();
    let effects = vec![format!("This copy ends at entry {last}. Writes that only this node has are lost.")];
    let plan = Plan { log, group, node, last, effects, warnings: Vec::new() };
    let summary = format!("This deletes this node's data of the service `{service}`");
    let result = |_| format!("deleted `{service}`; the node has kept its other services\n");
    Ok(plan.confirm(yes, Some(findings), summary, result, |disk, _| {
        // The log's lock keeps a node from starting meanwhile.
        let log = open(&disk)?;
        for file in files.iter().map(|file| directory.join(file)) {
            fs::remove_file(&file).map_err(|error| Kind::Unknown.because(error).at(file.display()))?;
        }
        if has_group {
            log.remove_group(group)?;
        }
        Ok(last)
    }))
}

/// The same files as `Cluster::delete_service` deletes.
fn belongs_to(file: &str, service: &str) -> bool {
    let Some(rest) = file.strip_prefix(service).filter(|rest| rest.starts_with('.')) else { return false };
    rest.starts_with(".redb") || rest.starts_with(".quorum.") || rest.ends_with(JOINED) || rest == PENDING
}

/// A node keeps its log in the folder `log`, and its services' files beside that.
fn node_directory(log: &Path) -> Option<PathBuf> {
    let log = std::path::absolute(log).ok().filter(|log| log.ends_with("log"))?;
    log.parent().map(Path::to_owned)
}

const JOINED: &str = ".joined";
const PENDING: &str = ".pending";
