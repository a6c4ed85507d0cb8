//! Names what is wrong, and what to do next. A finding follows from the facts in the reports, and never from
//! the text of a reason.

mod advisories;
mod problems;

use quorate_operator::status::Finding;

use super::assessment::Assessment;

/// In the order of importance. Of several causes, the first is the likeliest root.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, serde::Serialize)]
#[serde(rename_all = "snake_case")]
enum Cause {
    Restoring,
    MajorityLost,
    NodeFailed,
    ServiceStopped,
    NoMajority,
    DiskStalled,
    Damaged,
    WrongClock,
    MigrationFailed,
    Disputed,
    TypesDiffer,
    BackupUnclaimed,
    AwaitsInit,
    Forming,
    NodeUnreachable,
    NodeStopping,
    CatchingUp,
    NodeReplaced,
    Starting,
    NoLeader,
    Unhealthy,
    CheckFailing,
    Resizing,
    Recovering,
    // The rest are always warnings.
    DiskNearlyFull,
    StoreNearlyFull,
    JobFailing,
    SizeDiffers,
    SlowNetwork,
    VersionsDiffer,
    VersionPending,
    ServiceChanging,
}

/// A finding before it is merged with those of the other services.
struct Draft {
    cause: Cause,
    is_warning: bool,
    nodes: Vec<u64>,
    services: Vec<String>,
    /// A clause in lower case. [`SERVICES`] stands for the names of the services.
    summary: String,
    next_step: String,
}

impl Draft {
    fn problem(cause: Cause, summary: impl Into<String>, next_step: impl Into<String>) -> Self {
        Self {
            cause,
            is_warning: false,
            nodes: Vec::new(),
            services: Vec::new(),
            summary: summary.into(),
            next_step: next_step.into(),
        }
    }

    fn warning(cause: Cause, summary: impl Into<String>, next_step: impl Into<String>) -> Self {
        Self { is_warning: true, ..Self::problem(cause, summary, next_step) }
    }

    fn on(mut self, nodes: impl IntoIterator<Item = u64>) -> Self {
        self.nodes.extend(nodes);
        self
    }

    fn of(mut self, service: &str) -> Self {
        self.services.push(service.to_owned());
        self
    }

    fn finish(mut self) -> Finding {
        // Several nodes can give the same finding for one service.
        self.services.sort();
        self.services.dedup();
        let names = list(self.services.iter().map(|name| format!("`{name}`")));
        let cause = serde_json::to_value(self.cause).expect("a cause is a name");
        Finding {
            cause: cause.as_str().expect("a cause is a name").to_owned(),
            warning: self.is_warning,
            summary: self.summary.replace(SERVICES, &names),
            next_step: self.next_step,
            nodes: self.nodes.iter().map(u64::to_string).collect(),
            services: self.services,
        }
    }
}

/// The problems and then the warnings, each in the order of importance. The same finding in several services
/// is listed once.
pub(super) fn of(assessment: &Assessment<'_>) -> Vec<Finding> {
    let mut merged = Vec::<Draft>::new();
    for draft in problems::of(assessment).into_iter().chain(advisories::of(assessment)) {
        let is_same = |other: &&mut Draft| other.summary == draft.summary && other.nodes == draft.nodes;
        match merged.iter_mut().find(is_same) {
            Some(same) => same.services.extend(draft.services),
            None => merged.push(draft),
        }
    }
    merged.sort_by_key(|draft| (draft.is_warning, draft.cause));
    merged.into_iter().map(Draft::finish).collect()
}

/// Such as `node a:1`, or `nodes a:1 and b:1`.
fn name_nodes(assessment: &Assessment<'_>, ids: &[u64]) -> String {
    let nodes = assessment.nodes.iter().filter(|node| ids.contains(&node.id));
    format!("{} {}", if ids.len() == 1 { "node" } else { "nodes" }, list(nodes.map(|node| node.label())))
}

fn list(items: impl Iterator<Item = String>) -> String {
    let items = Vec::from_iter(items);
    match items.split_last() {
        Some((last, [])) => last.clone(),
        Some((last, others)) => format!("{} and {last}", others.join(", ")),
        None => String::new(),
    }
}

const SERVICES: &str = "<services>";

#[cfg(test)]
mod tests {
    use std::time::{Duration, SystemTime};

    use quorate_operator::report::{Fault, MemberReport, NodeReport, ReplicaReport, ServiceReport};

    use super::*;
    use crate::cluster::status::survey::{Answer, Peer, Survey};

    /// A real cluster is in this state only for a moment.
    #[test]
    fn a_restore_that_two_nodes_have_yet_to_finish_names_its_service_once() {
        let peer = |id: u64| {
            let is_restoring = id > 1;
            let replica = ReplicaReport {
                has_majority: !is_restoring,
                fault: is_restoring.then_some(Fault::Restoring),
                members: (1..=3)
                    .map(|id| MemberReport { id, has_vote: true, ..MemberReport::default() })
                    .collect(),
                copies: 3,
                ..ReplicaReport::default()
            };
            let service = ServiceReport {
                name: "kv".to_owned(),
                is_required: true,
                problem: is_restoring.then(String::new),
                replica: Some(replica),
                ..ServiceReport::default()
            };
            (id, Peer::new(Answer::Report(NodeReport { services: vec![service], ..NodeReport::default() })))
        };
        let survey = Survey {
            cluster: "test".to_owned(),
            viewer: 1,
            time: SystemTime::UNIX_EPOCH,
            round_trip: Duration::ZERO,
            peers: (1..=3).map(peer).collect(),
        };
        let findings = of(&Assessment::of(&survey));
        assert_eq!(findings[0].summary, "the restore of `kv` has not finished");
        assert_eq!(findings[0].services, ["kv"]);
    }
}
