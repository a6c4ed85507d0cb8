//! `restore`, `recover`, `skip` and `clone`: each verifies, says what would be lost, asks, and only then
//! writes.

use std::fs;
use std::io::{self, IsTerminal};
use std::path::{Path, PathBuf};

use quorate_net::ClusterId;
use quorate_operator::layout::group_of;
use quorate_raft::error::Outcome;
use quorate_raft::recovery::offline::{self, Replica, restore_file};
use quorate_raft::recovery::{RecoveryError, clone_as, force_recover};
use quorate_raft::storage::EntryId;
use quorate_raft::{Log, NodeId};
use quorate_wal::disk::{Directory, Disk};
use serde_json::json;

use super::backup::Backup;
use super::describe::{entry, warning_lines, warnings};
use super::directory::{Findings, RESTORING};
use super::problem::{Kind, Problem};
use super::progress::Progress;
use super::{service, store};
use crate::arguments::{Arguments, Source};
use crate::output::{Report, printable};

pub(super) fn restore(
    file: &Path,
    directory: &Path,
    arguments: &Arguments,
    node: NodeId,
    yes: bool,
) -> Result<Report, Problem> {
    let Backup { last, service: recorded, .. } = Backup::verify(file)?;
    let service = restored_service(arguments, recorded.as_deref())?;
    let group = service.map_or(arguments.group(), group_of);
    let exists = directory.try_exists().map_err(|error| Problem::io(directory, &error))?;
    let findings = exists.then(|| Findings::of_log(directory, false)).transpose()?;
    let log = findings.as_ref().map_or(directory, |findings| &findings.log).to_owned();
    if let Some(fault) = findings.as_ref().and_then(Findings::fault) {
        return Err(fault.at(log.display()).remedy(MOVE_AWAY));
    }
    if let Some(replica) = findings.as_ref().and_then(|findings| findings.groups.get(&group)) {
        if replica.last.index > 0 {
            let text = format!("it already holds group {group}, up to entry {}", replica.last);
            return Err(Kind::Refused.because(text).at(log.display()).remedy(MOVE_AWAY));
        }
    }
    let groups = || findings.iter().flat_map(|findings| &findings.groups);
    if let Some((_, other)) = groups().find(|(_, replica)| replica.check_owner(node).is_err()) {
        let has_entries = groups().any(|(_, replica)| replica.last.index > 0);
        return Err(other_owner(other.node, node, has_entries).at(log.display()));
    }
    // On a shared log, the store may be another group's.
    let name = store::name(&log, group);
    let is_own = name != "store.redb" || groups().all(|(id, _)| *id == group);
    if let Some(store) = store::find(&log, &name).filter(|_| is_own) {
        return Err(Kind::Refused
            .because("a restored node needs a new store")
            .at(store.display())
            .remedy(MOVE_AWAY));
    }
    // A node that looks for its log under `log` would start empty.
    if groups().next().is_none() && log.join("store.redb.marker").exists() {
        return Err(Kind::Refused.because("this is a store's directory").at(log.display()).remedy(
            "name the directory that the node gives to `Log::open`, such as DIRECTORY/log; if it is this one, remove store.redb.marker",
        ));
    }
    let effects = vec![
        format!("All writes after entry {last}, where the backup ends, are lost."),
        "The old members cannot rejoin with their data. An on-disk state machine needs a new database."
            .to_owned(),
        STOP_OTHERS.to_owned(),
    ];
    // `Log::open` looks for these, so that a node does not start empty by mistake.
    let marker = log.join(format!("{RESTORING}{group}"));
    let finished = log.join("raft-restored");
    let plan = Plan { log: log.clone(), group, node, last, effects, warnings: Vec::new() };
    Ok(plan.carry_out(Consent::new(yes), findings, |disk, progress| {
        fs::write(&marker, "")
            .and_then(|()| disk.sync_directory())
            .map_err(|error| Problem::io(&marker, &error))?;
        if let Some(service) = service {
            service::mark_restored(&log, service)?;
        }
        restore_file(file, open(&disk)?.group(group), node, &|bytes| progress.add(bytes)).map_err(failed)?;
        fs::rename(&marker, finished)
            .and_then(|()| disk.sync_directory())
            .map_err(|error| Kind::Unknown.because(error))?;
        Ok(last)
    }))
}

/// The refusal to restore as `node` into a log that has recorded another `owner`.
fn other_owner(owner: Option<NodeId>, node: NodeId, has_entries: bool) -> Problem {
    let owner = owner.map_or_else(|| "another node".to_owned(), |owner| format!("node {owner}"));
    if has_entries {
        Kind::Refused
            .because(format_args!("it holds other groups of {owner}, and --node is {node}"))
            .remedy("use one --node for all groups of a directory, or restore into a new directory")
    } else {
        Kind::Refused
            .because(format_args!("{owner} has already started on it, with no data, and --node is {node}"))
            .remedy("move the node's whole directory away, and repeat the command before a node starts there")
    }
}

/// The service to restore as: the one that the backup has `recorded`, or else the one that was named.
/// `--group` overrides both.
fn restored_service<'a>(
    arguments: &'a Arguments,
    recorded: Option<&'a str>,
) -> Result<Option<&'a str>, Problem> {
    match (arguments.service(), recorded) {
        _ if arguments.has_group() => Ok(None),
        (Some(named), Some(recorded)) if named != recorded => {
            let group = group_of(named);
            let problem =
                format!("the backup is of the service `{recorded}`, not of `{named}` (group {group})");
            Err(Kind::Refused
                .because(problem)
                .remedy("correct --service; to rename the data, give --group instead"))
        }
        (named, recorded) => Ok(named.or(recorded)),
    }
}

/// A command to take out of the log.
#[derive(Clone, Copy)]
pub(super) struct Skip {
    pub(super) index: u64,
    pub(super) is_forced: bool,
}

impl Skip {
    /// What the operator must know before the confirmation.
    fn effects(self, replica: &Replica) -> Result<Vec<String>, Problem> {
        let Self { index, is_forced } = self;
        if !is_forced && replica.poison != Some((index, index)) {
            let problem =
                Kind::Refused.because(format_args!("this node has not stopped at a panic in entry {index}"));
            return Err(problem.remedy("start the node, and use the one entry that its error names"));
        }
        Ok(vec![
            format!(
                "The command at entry {index} is never applied. All other entries stay, up to {}.",
                replica.last
            ),
            "If any member has applied it, do not go on: run that member's program on all nodes instead."
                .to_owned(),
            "If another member has a later last entry, use that one.".to_owned(),
        ])
    }
}

pub(super) fn recover(
    source: &Source,
    group: u64,
    node: Option<NodeId>,
    skip: Option<Skip>,
    consent: Consent,
) -> Result<Report, Problem> {
    let findings = Findings::of(source, group, true)?;
    findings.fault().map_or(Ok(()), Err)?;
    let Some(replica) = findings.groups.get(&group).filter(|replica| replica.last.index > 0).cloned() else {
        let services = service::listing(&findings.log);
        let problem =
            Kind::Refused.because(format_args!("the log has no entries of group {group}{services}"));
        return Err(problem.remedy(
            "choose a --service or --group that `inspect` lists, or another node, or `restore` a backup",
        ));
    };
    let metadata = findings.sharded_metadata();
    if let Some(first) = metadata.filter(|first| (first + 1..first + SHARDED_GROUPS).contains(&group)) {
        let problem = format!("the group is a range of quorate-sharded, whose metadata is group {first}");
        return Err(Kind::Refused
            .because(problem)
            .remedy("recover the metadata, or use `sharded recover` while that has a majority"));
    }
    // Its last entry would then be the recovery's own, and let `rejoin` delete later copies.
    if metadata == Some(group) && replica.is_voter && replica.members.len() == 1 && !replica.is_fenced {
        return Err(Kind::Refused
            .because("this node is already the only member of the metadata group")
            .remedy("give `rejoin` the entry at which this copy ended before its recovery"));
    }
    let unknown =
        || Kind::Refused.because("the log does not record its node's ID").remedy("give it with --node");
    let node = node.or(replica.node).ok_or_else(unknown)?;
    replica.check_owner(node).map_err(|error| Kind::Refused.because(error))?;

    let last = replica.last;
    let lost =
        format!("Writes that this log lacks are lost, even acknowledged ones. It ends at entry {last}.");
    let mut effects = skip.map_or(Ok(vec![lost]), |skip| skip.effects(&replica))?;
    effects.push("All its entries become committed, even those that were never acknowledged.".to_owned());
    let others =
        Vec::from_iter(replica.members.iter().filter(|(id, ..)| *id != node).map(|(id, ..)| id.to_string()));
    if metadata == Some(group) {
        effects.push(SHARDED_RECOVERY.to_owned());
    } else if !others.is_empty() {
        effects.push(format!(
            "These members are removed, and cannot rejoin with their data: {}.",
            others.join(", ")
        ));
    }
    if findings.groups.len() > 1 && metadata != Some(group) {
        effects.push("The log's other groups stay as they are. Recover each with --group.".to_owned());
    }
    effects.push(STOP_OTHERS.to_owned());
    let mut warnings = warnings(&findings, Some(group));
    warnings
        .extend(findings.problems.iter().map(|problem| format!("database not checked: {}", problem.message)));
    let plan = Plan { log: findings.log.clone(), group, node, last, effects, warnings };
    Ok(plan.carry_out(consent, Some(findings), |disk, _| {
        let log = unchanged(&open(&disk)?, group, &replica)?;
        match skip {
            Some(Skip { index, is_forced }) => offline::skip(log, node, index, is_forced).map_err(failed),
            None => force_recover(log, node).map_err(failed),
        }
    }))
}

/// It covers all groups, because they share the node's transport and so its name. A repeat finishes an
/// interrupted one.
pub(super) fn clone(
    source: &Source,
    store_group: u64,
    name: ClusterId,
    yes: bool,
) -> Result<Report, Problem> {
    let findings = Findings::of(source, store_group, true)?;
    findings.fault().map_or(Ok(()), Err)?;
    if findings.sharded_metadata().is_some() {
        let problem =
            Kind::Refused.because("a node of quorate-sharded holds only a part of its cluster's data");
        return Err(problem.remedy("use `sharded backup` and `sharded restore`"));
    }
    let mut groups = findings.groups.clone();
    groups.retain(|_, it| it.last.index > 0 && (it.name != Some(name) || it.is_ahead_of_log));
    let Some((&group, &Replica { node, last, .. })) = groups.first_key_value() else {
        return Err(Kind::Refused
            .because("the log is empty or has that name already")
            .remedy("choose another name or copy"));
    };
    let node = node.ok_or_else(|| {
        Kind::Refused.because("the log does not record its node's ID").remedy("upgrade the node first")
    })?;
    let effects = vec![
        format!(
            "All its groups get the new name (ID {name}), and cannot rejoin the original. Use it only on a copy."
        ),
        format!("The data ends at entry {last}. Entries that were never acknowledged become committed."),
        "The new cluster's other nodes must start empty.".to_owned(),
    ];
    let plan =
        Plan { log: findings.log.clone(), group, node, last, effects, warnings: warnings(&findings, None) };
    Ok(plan.carry_out(Consent::new(yes), Some(findings), |disk, _| {
        let log = open(&disk)?;
        for (group, replica) in groups {
            clone_as(unchanged(&log, group, &replica)?, node, name).map_err(failed)?;
        }
        Ok(last)
    }))
}

/// Deletes a sharded node's copy of the metadata, and keeps its ranges.
pub(super) fn rejoin(source: &Source, recovered: Option<EntryId>, yes: bool) -> Result<Report, Problem> {
    let findings = Findings::of_log(&source.path, false)?;
    findings.fault().map_or(Ok(()), Err)?;
    let owner = findings.groups.values().find_map(|replica| replica.node);
    let (Some(group), Some(node)) = (findings.sharded_metadata(), owner) else {
        return Err(Kind::Refused
            .because("the log has no range of quorate-sharded")
            .remedy("start the node empty"));
    };
    if findings.groups.get(&group).is_some_and(|replica| replica.is_voter && replica.members.len() == 1) {
        return Err(Kind::Refused
            .because("this node has the only copy of the metadata")
            .remedy("run `rejoin` on the nodes that were not recovered"));
    }
    let last = findings.groups.get(&group).map(|replica| replica.last).unwrap_or_default();
    if recovered.is_some_and(|other| (last.term, last.index) > (other.term, other.index)) {
        return Err(Kind::Refused
            .because(format_args!("this copy of the metadata ends at entry {last}, after the recovered one"))
            .remedy("put the recovered node's directory back, and `recover` this node instead"));
    }
    let effects = vec![format!(
        "This copy ends at entry {last}. Writes that only this node has of a recovered range are lost."
    )];
    let plan = Plan { log: findings.log.clone(), group, node, last, effects, warnings: Vec::new() };
    let wording = (
        format!("This deletes node {node}'s copy of the metadata"),
        format!("node {node} has kept its ranges; start it before the recovered node\n"),
    );
    Ok(plan.confirm(
        Consent::new(yes),
        Some(findings),
        wording.0,
        |_| wording.1,
        |disk, _| Ok(open(&disk)?.remove_group(group).map(|()| last)?),
    ))
}

fn unchanged(log: &Log, group: u64, verified: &Replica) -> Result<Log, Problem> {
    match Replica::read(log.group(group), false)?.has_same_log(verified) {
        true => Ok(log.group(group)),
        false => Err(Kind::InUse.because("the log has changed since it was verified")),
    }
}

/// Whether the operator has agreed to a change.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Consent {
    /// The command says what would be lost, and asks.
    Missing,
    /// With `--yes`, it says that and goes on.
    Promised,
    /// The change is a part of a larger one, which the operator has seen and confirmed.
    Given,
}

impl Consent {
    pub(super) fn new(yes: bool) -> Self {
        if yes { Self::Promised } else { Self::Missing }
    }
}

pub(super) struct Plan {
    pub(super) log: PathBuf,
    pub(super) group: u64,
    pub(super) node: NodeId,
    pub(super) last: EntryId,
    pub(super) effects: Vec<String>,
    pub(super) warnings: Vec<String>,
}

impl Plan {
    /// `findings` keeps the directory locked while the operator decides.
    fn carry_out(
        self,
        consent: Consent,
        findings: Option<Findings>,
        write: impl FnOnce(Directory, &Progress) -> Result<EntryId, Problem>,
    ) -> Report {
        let node = self.node;
        let place = printable(&self.log.to_string_lossy());
        let result = |last| {
            format!(
                "node {node} is the only voter, with the data up to entry {last}; start it with its log in {place}, then add nodes that have no data of this service\n"
            )
        };
        self.confirm(
            consent,
            findings,
            format!("This makes node {node} the only voter of a new cluster"),
            result,
            write,
        )
    }

    pub(super) fn confirm(
        self,
        consent: Consent,
        findings: Option<Findings>,
        summary: String,
        result: impl FnOnce(EntryId) -> String,
        write: impl FnOnce(Directory, &Progress) -> Result<EntryId, Problem>,
    ) -> Report {
        let Self { log, group, node, last, effects, warnings } = self;
        if consent != Consent::Given {
            eprintln!("{summary}, in group {group} of the log in {}.", printable(&log.to_string_lossy()));
            eprint!("{}\n{}", effects.join("\n"), warning_lines(&warnings));
        }
        let written = confirm(consent != Consent::Missing).and_then(|()| {
            drop(findings);
            Progress::during("writing", &log, |progress| {
                write(Directory::open(&log).map_err(|error| Problem::io(&log, &error))?, progress)
            })
        });
        let mut report = written.map_or_else(Problem::report, |last| Report {
            text: result(last),
            json: json!({ "result": "done", "problems": [] }),
            status: 0,
        });
        report.json["warnings"] = warnings.into();
        report.json["plan"] = json!({
            "log": log.to_string_lossy(), "group": group, "node": node.to_string(), "last": entry(last), "effects": effects,
        });
        report
    }
}

/// Unlike `Log::open`, this neither heeds nor removes the files that mark a restore.
pub(super) fn open(disk: &Directory) -> Result<Log, Problem> {
    // A log that heals must record its new cluster.
    let open =
        if disk.path().join("raft-identity").exists() { Log::with_disk_healing } else { Log::with_disk };
    Ok(open(disk.clone(), quorate_wal::Config { sealed_bytes_max: u64::MAX, ..Default::default() })?)
}

pub(super) fn confirm(yes: bool) -> Result<(), Problem> {
    if yes || is_confirmed() {
        return Ok(());
    }
    Err(Kind::Refused.because("not confirmed, so nothing was changed").remedy("to go ahead, add --yes"))
}

fn is_confirmed() -> bool {
    if !io::stdin().is_terminal() || !io::stderr().is_terminal() {
        return false;
    }
    eprint!("Type yes to go ahead: ");
    let mut answer = String::new();
    io::stdin().read_line(&mut answer).is_ok() && answer.trim() == "yes"
}

fn failed(error: RecoveryError) -> Problem {
    match error {
        _ if error.outcome() == Outcome::Unknown => Kind::Unknown.because(error),
        RecoveryError::Storage(error) => error.into(),
        RecoveryError::File { path, source, .. } => Problem::io(&path, &source),
        _ => Kind::Refused.because(error),
    }
}

const MOVE_AWAY: &str = "move the node's whole directory away, or restore into a new directory";
const STOP_OTHERS: &str = "Stop all other members first.";
const SHARDED_RECOVERY: &str = "This is the metadata of quorate-sharded. Run `rejoin` with this last entry on each other node that has its \
    disk, and start those first. Each range without a majority is then recovered from its last copy.";
pub(super) const SHARDED_GROUPS: u64 = 1 << 32;
