//! The results of `verify` and `inspect`.

use std::path::Path;

use quorate_raft::recovery::offline::Replica;
use quorate_raft::storage::EntryId;
use serde_json::{Value, json};

use super::backup::{AnyBackup, Backup};
use super::directory::Findings;
use super::leaderless::LeaderlessFile;
use super::problem::{Kind, Problem};
use super::store::Store;
use crate::output::{Report, or_dash, printable, table};

pub(super) fn backup(path: &Path, backup: &AnyBackup) -> Report {
    let mut report = match backup {
        AnyBackup::Group(backup) => group_backup(path, backup),
        #[cfg(feature = "sharded")]
        AnyBackup::Sharded { ranges, .. } => {
            other_backup(path, &format!("a sharded service with {ranges} ranges"))
        }
        #[cfg(feature = "quorum")]
        AnyBackup::Leaderless { is_whole_store: true } => other_backup(path, "a leaderless store"),
        #[cfg(feature = "quorum")]
        AnyBackup::Leaderless { .. } => other_backup(path, "one node of a leaderless store"),
    };
    report.json["backup"]["application_version"] = backup.application_version().into();
    report
}

#[cfg(any(feature = "quorum", feature = "sharded"))]
fn other_backup(path: &Path, contents: &str) -> Report {
    let backup = json!({ "path": path.to_string_lossy(), "contents": contents });
    Report {
        text: table(["BACKUP", "CONTENTS"], [[path.display().to_string(), contents.to_owned()]]) + "\nok\n",
        json: json!({ "result": "ok", "problems": [], "backup": backup }),
        status: 0,
    }
}

fn group_backup(path: &Path, backup: &Backup) -> Report {
    let &Backup { last, instance, bytes, ref service, .. } = backup;
    let name = service.as_ref().map(|name| format!("\nservice: {name}\n")).unwrap_or_default();
    let row = [path.display().to_string(), or_dash(hex(instance)), last.to_string(), bytes.to_string()];
    let backup = json!({ "path": path.to_string_lossy(), "instance": hex(instance), "last": entry(last), "bytes": bytes, "service": service });
    Report {
        text: table(["BACKUP", "INSTANCE", "LAST", "BYTES"], [row]) + &name + "\nok\n",
        json: json!({ "result": "ok", "problems": [], "backup": backup }),
        status: 0,
    }
}

pub(super) fn directory(findings: &Findings, verify: bool) -> Report {
    let Findings { log, groups, stores, leaderless, set_aside, problems, .. } = findings;
    let mut warnings = warnings(findings, None);
    warnings.extend(groups.iter().filter_map(|(group, replica)| match replica.poison? {
        (first, last) if first == last => {
            Some(format!("group {group} has stopped at a panic in entry {first}; see `skip`"))
        }
        (first, last) => Some(format!(
            "group {group} has stopped at a panic in one of the entries {first} to {last}; a restart names it"
        )),
    }));
    for (group, _) in groups.iter().filter(|(_, replica)| replica.is_format_1) {
        warnings.push(format!("group {group} is in format 1, on which no node starts; see `convert`"));
    }
    let members = groups.iter().filter(|_| !verify).flat_map(|(group, replica)| {
        let members = replica.members.iter();
        members.map(|(id, address, votes)| {
            [group.to_string(), id.to_string(), or_dash(Some(address)), role(*votes)]
        })
    });
    let mut services = findings.service_names();
    services.retain(|group, _| groups.contains_key(group));
    let mut sections = vec![
        section(["SERVICE", "GROUP"], services.iter().map(|(group, name)| [name.clone(), group.to_string()])),
        section(
            ["GROUP", "NODE", "INSTANCE", "TERM", "LAST", "SNAPSHOT", "ROLE", "NOTES"],
            groups.iter().map(group_row),
        ),
        section(["GROUP", "MEMBER", "ADDRESS", "ROLE"], members),
        section(["STORE", "FORMAT", "APPLIED", "REVISION", "KEYS", "DIGEST"], stores.iter().map(store_row)),
        section(["SERVICE", "FILE", "BYTES"], leaderless.iter().map(leaderless_row)),
        section(
            ["SET ASIDE", "BYTES"],
            set_aside.iter().map(|(path, bytes)| [path.display().to_string(), bytes.to_string()]),
        ),
        warning_lines(&warnings),
        problems.iter().map(Problem::text).collect(),
    ];
    let (result, status, summary) = match problems.first().filter(|it| verify || it.kind != Kind::Unchecked) {
        Some(problem) => (problem.kind.name(), problem.kind as u8, ""),
        None if !verify => ("not_verified", 0, "run `verify` to check all data\n"),
        None if groups.values().any(|replica| replica.is_quarantined) => (
            "quarantined",
            1,
            "quarantined: the files are intact; start the node, so that a leader rebuilds its state\n",
        ),
        None => ("ok", 0, "ok\n"),
    };
    sections.push(summary.to_owned());
    sections.retain(|section| !section.is_empty());
    let set_aside =
        set_aside.iter().map(|(path, bytes)| json!({ "path": path.to_string_lossy(), "bytes": bytes }));
    let json = json!({
        "result": result, "problems": Value::from_iter(problems.iter().map(Problem::json)), "warnings": warnings,
        "log": log.to_string_lossy(), "groups": Value::from_iter(groups.iter().map(|group| group_json(group, services.get(group.0)))),
        "store": stores.first().map(store_json), "stores": Value::from_iter(stores.iter().map(store_json)),
        "leaderless": leaderless.as_ref().map(leaderless_json), "set_aside": Value::from_iter(set_aside),
    });
    Report { text: sections.join("\n"), json, status }
}

/// The reasons not to choose this node as the survivor of one group, or of any.
pub(super) fn warnings(findings: &Findings, only: Option<u64>) -> Vec<String> {
    let mut warnings = findings.warnings.clone();
    for (group, replica) in
        findings.groups.iter().filter(|(group, _)| only.is_none_or(|only| only == **group))
    {
        warnings.extend(
            notes(replica)
                .map(|(note, meaning)| format!("this replica of group {group} is {note}: {meaning}")),
        );
    }
    warnings
}

pub(super) fn warning_lines(warnings: &[String]) -> String {
    warnings.iter().map(|warning| ["warning: ", &printable(warning), "\n"].concat()).collect()
}

fn notes(replica: &Replica) -> impl Iterator<Item = (&'static str, &'static str)> {
    let notes = [
        (
            replica.is_quarantined,
            "quarantined",
            "its state was damaged or contradicted by a majority, and a recovery from it may keep wrong data permanently",
        ),
        (
            replica.is_rebuilding,
            "rebuilding",
            "it had not caught up as a voter, or was removed, so it may lack any number of acknowledged writes",
        ),
        (replica.is_fenced, "fenced", "it gave way to another cluster, which may have newer data"),
    ];
    notes.into_iter().filter_map(|(applies, note, meaning)| applies.then_some((note, meaning)))
}

fn group_row((group, replica): (&u64, &Replica)) -> [String; 8] {
    [
        group.to_string(),
        or_dash(replica.node),
        or_dash(hex(replica.instance)),
        replica.term.to_string(),
        replica.last.to_string(),
        or_dash(replica.snapshot),
        role(replica.is_voter),
        Vec::from_iter(notes(replica).map(|(note, _)| note)).join(", "),
    ]
}

fn group_json((group, replica): (&u64, &Replica), service: Option<&String>) -> Value {
    let members = replica.members.iter();
    let members = members.map(
        |(id, address, votes)| json!({ "id": id.to_string(), "address": address, "role": role(*votes) }),
    );
    json!({
        "group": group, "service": service, "node": replica.node.map(|node| node.to_string()), "instance": hex(replica.instance),
        "cluster": replica.name.map(|id| id.to_string()),
        "term": replica.term, "last": entry(replica.last), "snapshot": replica.snapshot.map(entry),
        "role": role(replica.is_voter), "quarantined": replica.is_quarantined, "rebuilding": replica.is_rebuilding,
        "fenced": replica.is_fenced, "needs_database": replica.needs_database, "members": Value::from_iter(members),
        "panic": replica.poison.map(|(first, last)| json!({ "first": first, "last": last })),
    })
}

fn store_row(Store { path, format, checkpoint, revision, keys, digest }: &Store) -> [String; 6] {
    let path = path.display().to_string();
    let applied = or_dash(checkpoint.as_ref().map(|at| at.index()));
    [path, format.to_string(), applied, revision.to_string(), keys.to_string(), or_dash(hex(*digest))]
}

fn store_json(Store { path, format, checkpoint, revision, keys, digest }: &Store) -> Value {
    json!({
        "path": path.to_string_lossy(), "format": format, "applied": checkpoint.as_ref().map(|at| at.index()),
        "revision": revision, "keys": keys, "digest": hex(*digest),
    })
}

fn leaderless_row(LeaderlessFile { service, path, bytes }: &LeaderlessFile) -> [String; 3] {
    [service.clone(), path.display().to_string(), bytes.to_string()]
}

fn leaderless_json(LeaderlessFile { service, path, bytes }: &LeaderlessFile) -> Value {
    json!({ "service": service, "path": path.to_string_lossy(), "bytes": bytes })
}

fn section<const N: usize>(header: [&str; N], rows: impl Iterator<Item = [String; N]>) -> String {
    let mut rows = rows.peekable();
    if rows.peek().is_some() { table(header, rows) } else { String::new() }
}

pub(super) fn entry(id: EntryId) -> Value {
    json!({ "term": id.term, "index": id.index })
}

fn role(is_voter: bool) -> String {
    if is_voter { "voter" } else { "learner" }.to_owned()
}

fn hex(number: Option<u64>) -> Option<String> {
    number.map(|number| format!("{number:016x}"))
}
