//! `recover` for all services of a `Cluster`'s node.
//!
//! The best copy of each service can be on another survivor. Each survivor gets the same descriptions of all
//! survivors, so all make the same choice: the latest copy is recovered, and the other nodes join that copy.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use quorate_raft::recovery::offline::Replica;
use quorate_raft::storage::EntryId;
use serde::Deserialize;
use serde_json::json;

use super::change::{self, Consent, confirm};
use super::directory::Findings;
use super::problem::{Kind, Problem};
use super::{deletion, describe, service};
use crate::arguments::Source;
use crate::kind::Kind as ServiceKind;
use crate::output::{Report, or_dash, printable, table};

/// The output of `verify --json`.
#[derive(Deserialize)]
struct Inspection {
    groups: Vec<Replication>,
}

/// One survivor's copy of a Raft group.
#[derive(Deserialize)]
struct Replication {
    service: Option<String>,
    node: Option<String>,
    instance: Option<String>,
    last: Last,
    role: String,
    quarantined: bool,
    rebuilding: bool,
    fenced: bool,
    members: Vec<Member>,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
struct Last {
    term: u64,
    index: u64,
}

#[derive(Deserialize)]
struct Member {
    role: String,
}

/// What this node does for one service.
struct Step {
    service: String,
    group: u64,
    action: Action,
    /// The node with the latest copy, and that copy's last entry.
    chosen: Option<String>,
    last: Option<EntryId>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Action {
    Recover,
    Rejoin,
    Nothing,
}

/// Without `files`, this node is the only survivor.
pub(super) fn recover(path: &Path, files: &[PathBuf], yes: bool) -> Result<Report, Problem> {
    let findings = Findings::of_node(path, None, true)?;
    findings.fault().map_or(Ok(()), Err)?;
    let mut copies = Vec::new();
    for file in files {
        copies.extend(read(file)?.groups);
    }
    if files.is_empty() {
        let own = serde_json::from_value::<Inspection>(describe::directory(&findings, false).json);
        copies = own.expect("this program reads what it writes").groups;
    }
    let steps = plan(&findings, &copies)?;
    // A node with only a leaderless store has no step, and goes through the same procedure.
    if files.is_empty() && !steps.is_empty() && steps.iter().all(|step| step.action == Action::Nothing) {
        let services = service::listing(&findings.log);
        let problem = format!("this node has no copy that needs a recovery{services}");
        return Err(Kind::Refused
            .because(problem)
            .remedy("start the node; to recover one service anyway, give --service"));
    }

    eprint!("{}", table(["SERVICE", "LATEST COPY", "LAST", "THIS NODE"], steps.iter().map(Step::row)));
    eprintln!(
        "\nWrites that a service's latest copy lacks are lost, even acknowledged ones. All its entries become committed."
    );
    eprintln!("{}", if files.is_empty() { ONLY_SURVIVOR } else { SEVERAL_SURVIVORS });
    confirm(yes)?;
    drop(findings);
    let source = Source { path: path.to_owned(), store: None };
    for step in &steps {
        let report = match step.action {
            Action::Recover => change::recover(&source, step.group, None, None, Consent::Given)?,
            Action::Rejoin => deletion::rejoin(path, Some(&step.service), step.last, Consent::Given)?,
            Action::Nothing => continue,
        };
        if report.status != 0 {
            return Ok(report);
        }
    }
    let object = |step: &Step| json!({ "name": step.service, "action": step.action.name(), "node": step.chosen, "last": step.last.map(describe::entry) });
    Ok(Report {
        text: format!(
            "{} is prepared; once all survivors are, start them together\n",
            printable(&path.to_string_lossy())
        ),
        json: json!({ "result": "done", "problems": [], "services": Vec::from_iter(steps.iter().map(object)) }),
        status: 0,
    })
}

fn read(file: &Path) -> Result<Inspection, Problem> {
    let bytes = fs::read(file).map_err(|error| Problem::io(file, &error))?;
    let unusable = |cause: String| {
        let problem = Kind::WrongPath
            .because(format_args!("it does not describe an intact node ({cause})"))
            .at(file.display());
        problem.remedy("write it with `verify DIRECTORY --json`, and leave out a damaged node")
    };
    let json: serde_json::Value =
        serde_json::from_slice(&bytes).map_err(|error| unusable(error.to_string()))?;
    // A damaged node could be chosen, and would then refuse its recovery after the other copies are gone.
    if !matches!(json["result"].as_str(), Some("ok" | "quarantined" | "database_not_checked")) {
        return Err(unusable(format!("its result is {}", json["result"])));
    }
    serde_json::from_value(json).map_err(|error| unusable(error.to_string()))
}

fn plan(findings: &Findings, copies: &[Replication]) -> Result<Vec<Step>, Problem> {
    let mut steps = Vec::new();
    for (group, service) in findings.service_names() {
        // A leaderless store has no log. A renamed sharded service has two markers, and `names` has one of
        // them.
        if service::kind_of(&findings.log, &service) == ServiceKind::Leaderless {
            continue;
        }
        let copies = Vec::from_iter(
            copies.iter().filter(|it| it.service.as_ref() == Some(&service) && it.last.index > 0),
        );
        let own = findings.groups.get(&group).filter(|replica| replica.last.index > 0);
        // A tie goes to a sound copy, then to an only voter, and then to the higher ID, so the order of the
        // files does not matter.
        let latest =
            copies.iter().copied().max_by_key(|&it| (it.last, it.is_sound(), it.is_only_voter(), &it.node));
        let action =
            choose(own, &copies, latest).map_err(|problem| problem.at(format_args!("`{service}`")))?;
        steps.push(Step {
            service,
            group,
            action,
            chosen: latest.and_then(|copy| copy.node.clone()),
            last: latest.map(Replication::last),
        });
    }
    steps.sort_by(|one, other| one.service.cmp(&other.service));
    Ok(steps)
}

fn choose(
    own: Option<&Replica>,
    copies: &[&Replication],
    latest: Option<&Replication>,
) -> Result<Action, Problem> {
    // An earlier run may have deleted the copy.
    let Some(own) = own else { return Ok(Action::Nothing) };
    let node = own.node.map(|node| node.to_string());
    let (Some(listed), Some(latest)) = (copies.iter().find(|copy| copy.node == node), latest) else {
        return Err(Kind::Refused.because("no file describes this node's copy").remedy(INSPECT_ALL));
    };
    if BTreeSet::from_iter(copies.iter().map(|copy| &copy.instance)).len() > 1 {
        let problem =
            "the copies are from different instances of the service, so their entries cannot be compared";
        return Err(Kind::Refused.because(problem).remedy(CHOOSE_BY_HAND));
    }
    let is_chosen = latest.node == node;
    if latest.is_only_voter() || (is_chosen && own.is_only_copy()) {
        // It has its majority, perhaps from an earlier run.
        return Ok(Action::Nothing);
    }
    if own.last != listed.last() {
        return Err(Kind::Refused
            .because("this node has run since its file was written")
            .remedy(INSPECT_ALL));
    }
    if !latest.is_sound() {
        let problem = "the latest copy is quarantined, rebuilding or fenced, so another copy may be better";
        return Err(Kind::Refused.because(problem).remedy(CHOOSE_BY_HAND));
    }
    Ok(if is_chosen { Action::Recover } else { Action::Rejoin })
}

impl Replication {
    fn last(&self) -> EntryId {
        EntryId::new(self.last.term, self.last.index)
    }

    fn is_sound(&self) -> bool {
        !self.quarantined && !self.rebuilding && !self.fenced
    }

    fn is_only_voter(&self) -> bool {
        self.role == "voter" && self.members.iter().filter(|member| member.role == "voter").count() == 1
    }
}

impl Step {
    fn row(&self) -> [String; 4] {
        let action = match self.action {
            Action::Recover => "becomes the only voter",
            Action::Rejoin => "deletes its copy, and joins",
            Action::Nothing if self.chosen.is_none() => "no survivor has a copy; restore a backup",
            Action::Nothing => "needs no change",
        };
        [self.service.clone(), or_dash(self.chosen.as_ref()), or_dash(self.last), action.to_owned()]
    }
}

impl Action {
    fn name(self) -> &'static str {
        match self {
            Self::Recover => "recover",
            Self::Rejoin => "rejoin",
            Self::Nothing => "nothing",
        }
    }
}

const ONLY_SURVIVOR: &str =
    "No other node can rejoin with its data. If another node has survived, give --survivors instead.";
const SEVERAL_SURVIVORS: &str =
    "Stop all nodes first, and run this command on each survivor with the same files.";
const INSPECT_ALL: &str =
    "stop all survivors, run `verify --json` on each, and give all those files to --survivors";
const CHOOSE_BY_HAND: &str = "choose a copy, run `recover --service` there and `rejoin-service` on the others; then verify all \
                              survivors again, and repeat this command";
