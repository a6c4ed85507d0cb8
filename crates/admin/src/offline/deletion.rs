//! `delete-service` and `rejoin-service`, which delete data of one service and leave the node's other
//! services as they are.

use std::fs;
use std::path::{Path, PathBuf};

use quorate_operator::layout::{Marker, belongs_to, group_of};
use quorate_raft::storage::EntryId;
use serde_json::json;

use super::change::{Consent, Plan, SHARDED_GROUPS, open};
use super::directory::Findings;
use super::list::list;
use super::problem::{Kind, Problem};
use super::service;
use crate::kind::Kind as ServiceKind;
use crate::output::Report;

pub(super) fn delete(path: &Path, service: Option<&str>, force: bool, yes: bool) -> Result<Report, Problem> {
    let data = ServiceData::find(path, service)?;
    let name = data.name;
    if !force && data.kind != ServiceKind::Group {
        let kind = if data.kind == ServiceKind::Sharded { "sharded service" } else { "leaderless store" };
        let problem = format!("`{name}` is a {kind}, so this node may have the only copy of some keys");
        return Err(Kind::Refused.because(problem).remedy("to delete it anyway, add --force"));
    }
    if !force && data.is_only_voter() {
        let problem = Kind::Refused.because(format_args!("this node has the only copy of `{name}`"));
        return Err(
            problem.remedy("after a recovery, run this on the other nodes; to lose the data, add --force")
        );
    }
    let mut count = 1;
    if data.kind == ServiceKind::Sharded {
        data.require_one_sharded_name()?;
        count = SHARDED_GROUPS;
    }
    let groups = data.findings.groups.range(data.group..data.group.saturating_add(count));
    let deletion = Deletion {
        groups: groups.map(|(group, _)| *group).collect(),
        deletes_markers: true,
        summary: format!("This deletes this node's data of the service `{name}`"),
        result: format!("deleted `{name}`; the node has kept its other services\n"),
    };
    Ok(data.delete(deletion, Consent::new(yes)))
}

/// Deletes what keeps the node from joining a recovered service: its copy of the group that records the
/// members.
///
/// A sharded service keeps its ranges. The markers stay, so that the node does not start the service empty.
pub(super) fn rejoin(
    path: &Path,
    service: Option<&str>,
    recovered: Option<EntryId>,
    consent: Consent,
) -> Result<Report, Problem> {
    let data = ServiceData::find(path, service)?;
    let name = data.name;
    if data.kind == ServiceKind::Leaderless {
        return Ok(needs_no_recovery(name));
    }
    if data.is_only_voter() {
        let problem = Kind::Refused.because(format_args!("this node is the only voter of `{name}`"));
        return Err(problem.remedy(
            "run this on the nodes that were not recovered; to lose this copy, use `delete-service --force`",
        ));
    }
    let last = data.last();
    if recovered.is_some_and(|other| (last.term, last.index) > (other.term, other.index)) {
        return Err(Kind::Refused
            .because(format_args!("this copy of `{name}` ends at entry {last}, after the recovered one"))
            .remedy("put all directories back, and `recover` this node instead; to lose its later writes, use --force"));
    }
    let deletion = Deletion {
        groups: Vec::from_iter(data.findings.groups.contains_key(&data.group).then_some(data.group)),
        deletes_markers: false,
        summary: format!("This deletes this node's old copy of the service `{name}`"),
        result: format!("this node joins the recovered `{name}` at its next start\n"),
    };
    Ok(data.delete(deletion, consent))
}

/// The result of `recover` and `rejoin-service` for a leaderless store.
pub(super) fn needs_no_recovery(name: &str) -> Report {
    Report {
        text: format!(
            "`{name}` has no log, so nothing was changed; once the nodes run, `remove-node --lost` recovers it\n"
        ),
        json: json!({ "result": "done", "problems": [] }),
        status: 0,
    }
}

/// What a stopped node has of one service.
struct ServiceData<'a> {
    findings: Findings,
    name: &'a str,
    kind: ServiceKind,
    /// The group that records the service's members.
    group: u64,
    directory: PathBuf,
    files: Vec<String>,
}

struct Deletion {
    groups: Vec<u64>,
    deletes_markers: bool,
    summary: String,
    result: String,
}

impl<'a> ServiceData<'a> {
    fn find(path: &Path, name: Option<&'a str>) -> Result<Self, Problem> {
        let findings = Findings::of_log(path, false)?;
        findings.fault().map_or(Ok(()), Err)?;
        let log = &findings.log;
        let directory = service::node_directory(log).ok_or_else(|| {
            Kind::WrongPath
                .because("it is not the directory of a node of `quorate::Cluster`")
                .at(path.display())
        })?;
        let refuse = |problem: &str| {
            Kind::Refused
                .because(format_args!("{problem}{}", service::listing(log)))
                .remedy("name one with --service")
        };
        let name = name.ok_or_else(|| refuse("no service was named"))?;
        let kind = service::kind_of(log, name);
        let group = if kind == ServiceKind::Sharded { findings.metadata_group() } else { group_of(name) };
        let mut files = list(&directory)?;
        files.retain(|file| belongs_to(file, name) && !directory.join(file).is_dir());
        if !findings.groups.contains_key(&group) && files.is_empty() {
            return Err(refuse(&format!("this node has no data of `{name}`")));
        }
        Ok(Self { findings, name, kind, group, directory, files })
    }

    fn is_only_voter(&self) -> bool {
        self.findings.groups.get(&self.group).is_some_and(|replica| replica.is_only_copy())
    }

    fn last(&self) -> EntryId {
        self.findings.groups.get(&self.group).map(|replica| replica.last).unwrap_or_default()
    }

    /// A sharded service may be renamed, which leaves its old marker. Deleting the old name must not delete
    /// the data.
    fn require_one_sharded_name(&self) -> Result<(), Problem> {
        let mut markers = service::markers(&self.findings.log).into_iter();
        match markers.find(|it| it.kind == Some(ServiceKind::Sharded) && it.service != self.name) {
            Some(other) => Err(Kind::Refused
                .because(format_args!("the same sharded service has also had the name `{}`", other.service))
                .remedy("delete the file NAME.sharded.joined of the name that the program no longer uses")),
            None => Ok(()),
        }
    }

    fn delete(self, deletion: Deletion, consent: Consent) -> Report {
        let Deletion { groups, deletes_markers, summary, result } = deletion;
        let last = self.last();
        let Self { findings, group, directory, files, .. } = self;
        let node = findings.groups.values().find_map(|replica| replica.node).unwrap_or_default();
        let effects =
            vec![format!("This copy ends at entry {last}. Writes that only this node has are lost.")];
        let plan = Plan { log: findings.log.clone(), group, node, last, effects, warnings: Vec::new() };
        let (markers, stores): (Vec<_>, Vec<_>) =
            files.iter().partition(|file| Marker::parse(file).is_some());
        let remove = |file: &String| {
            let path = directory.join(file);
            fs::remove_file(&path).map_err(|error| Kind::Unknown.because(error).at(path.display()))
        };
        plan.confirm(
            consent,
            Some(findings),
            summary,
            |_| result,
            |disk, _| {
                // The log's lock keeps a node from starting meanwhile.
                let log = open(&disk)?;
                stores.into_iter().try_for_each(remove)?;
                for group in groups {
                    log.remove_group(group)?;
                }
                // The markers go last, because a repeat of the command needs the service's kind.
                if deletes_markers {
                    markers.into_iter().try_for_each(remove)?;
                }
                Ok(last)
            },
        )
    }
}
