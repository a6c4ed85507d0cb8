//! What keeps the cluster from full health.

use std::collections::BTreeSet;

use quorate_operator::layout::BACKUP_FILE;
use quorate_operator::report::{ErrorKind, Fault, LastError};
use quorate_operator::status::NodeState;

use super::{Cause, Draft, SERVICES, list, name_nodes};
use crate::cluster::status::assessment::{Assessment, Node, Service};
use crate::cluster::status::last_errors;

pub(super) fn of(assessment: &Assessment<'_>) -> Vec<Draft> {
    let mut drafts = Vec::from_iter(assessment.nodes.iter().filter_map(|node| of_node(assessment, node)));
    drafts.extend(assessment.nodes.iter().filter_map(failing_checks));
    drafts.extend(assessment.nodes.iter().filter_map(|node| unclaimed_backups(assessment, node)));
    for service in assessment.required() {
        let of_service = [
            outage(assessment, service),
            dispute(service),
            conflicting_types(assessment, service),
            resizing(assessment, service),
        ];
        let of_replicas = assessment.nodes.iter().map(|node| of_replica(service, node));
        drafts
            .extend(of_service.into_iter().chain(of_replicas).flatten().map(|draft| draft.of(service.name)));
    }
    // The advice for one missing node needs a majority, and would do harm without one.
    let outages =
        drafts.iter().filter(|draft| matches!(draft.cause, Cause::MajorityLost | Cause::NoMajority));
    let missing = Vec::from_iter(outages.flat_map(|outage| outage.nodes.clone()));
    drafts.retain(|draft| {
        !matches!(draft.cause, Cause::NodeUnreachable | Cause::NodeReplaced)
            || !missing.contains(&draft.nodes[0])
    });
    // Any other problem of a node or a service explains a missing reserve.
    if drafts.iter().all(|draft| draft.is_warning || draft.cause == Cause::CheckFailing) {
        for service in assessment.required().filter(|it| it.fault_tolerance < it.full_tolerance()) {
            let summary = format!("not all members of {SERVICES} are known to keep up yet");
            let next_step = "Wait, and stop no node. If this lasts, check the connections between all nodes.";
            drafts.push(Draft::problem(Cause::Recovering, summary, next_step).of(service.name));
        }
    }
    drafts
}

fn of_node(assessment: &Assessment<'_>, node: &Node<'_>) -> Option<Draft> {
    let label = node.label();
    let id = node.id;
    if let (NodeState::Unreachable, Some(error)) = (node.state, assessment.survey.last_error(id)) {
        return Some(failed_node(&label, error).on([id]));
    }
    let draft = match node.state {
        NodeState::Unreachable => Draft::problem(
            Cause::NodeUnreachable,
            format!("node {label} does not answer"),
            format!(
                "Start node {label}, or repair its network. If its disk is lost, start a new node on an empty directory, and run \
                 `quorate-admin remove-node {id}`."
            ),
        ),
        NodeState::Replaced => Draft {
            is_warning: assessment.required().all(|service| !service.has_voter(id)),
            ..Draft::problem(
                Cause::NodeReplaced,
                format!("a new node has the address {label}, and the former node {id} is still a member"),
                format!(
                    "Run `quorate-admin remove-node {id}`, or wait until the autopilot removes that node."
                ),
            )
        },
        NodeState::Stopping => Draft::problem(
            Cause::NodeStopping,
            format!("node {label} is stopping"),
            format!("Stop no other node until node {label} is ready again, or has been removed."),
        ),
        NodeState::NotReady if assessment.required().next().is_none() => Draft::problem(
            Cause::Starting,
            format!("node {label} has started no service"),
            "Wait. If this lasts, read that node's log.",
        ),
        _ => return None,
    };
    Some(draft.on([id]))
}

/// A stopping application closes its port, which is no news.
fn failing_checks(node: &Node<'_>) -> Option<Draft> {
    let names = list(node.checks().filter(|(_, passes)| !**passes).map(|(name, _)| format!("`{name}`")));
    (node.state == NodeState::NotReady && !names.is_empty()).then(|| {
        let label = node.label();
        let summary = format!("node {label} fails the application's check of {names}");
        let next_step = format!("Read the check's error in the log of node {label}.");
        Draft::problem(Cause::CheckFailing, summary, next_step).on([node.id])
    })
}

/// While a service has no data, such a backup may be that service's, under a wrong name.
fn unclaimed_backups(assessment: &Assessment<'_>, node: &Node<'_>) -> Option<Draft> {
    let files = list(node.report?.unclaimed_backups.iter().map(|name| format!("`{name}{BACKUP_FILE}`")));
    if files.is_empty() {
        return None;
    }
    let label = node.label();
    let summary = format!("node {label} has not restored {files}, because it runs no service of such a name");
    let empty = Vec::from_iter(assessment.services.iter().filter(|service| service.members.is_empty()));
    if empty.is_empty() {
        let next_step = format!(
            "Start the service, or move the file out of the folder `restore` and restart node {label}."
        );
        return Some(Draft::warning(Cause::BackupUnclaimed, summary, next_step).on([node.id]));
    }
    let summary = format!("{summary}, and no node has data of {SERVICES}");
    let next_step = format!(
        "Do not run `quorate-admin init`. In the folder `restore` of node {label}, name each file after its service, or move \
         it away if it is not needed. Then restart that node."
    );
    let mut draft = Draft::problem(Cause::BackupUnclaimed, summary, next_step).on([node.id]);
    for service in empty {
        draft = draft.of(service.name);
    }
    Some(draft)
}

fn failed_node(label: &str, error: &LastError) -> Draft {
    let remedy = match error.kind {
        ErrorKind::StoredState | ErrorKind::StateMachine | ErrorKind::Other => {
            "If the node has a new program, upgrade no further node, and start the older program on its disk."
        }
        ErrorKind::ProgramTooOld => "Start the newer program on that node.",
        ErrorKind::FullDisk => "Enlarge its volume, and start the node.",
        ErrorKind::Storage => "Check its disk, and start or replace the node.",
    };
    Draft::problem(
        Cause::NodeFailed,
        format!("node {label} has stopped, because {}", last_errors::describe(error)),
        format!("Read the error in the log of node {label}. {remedy}"),
    )
}

/// Why a service cannot answer all calls.
fn outage(assessment: &Assessment<'_>, service: &Service<'_>) -> Option<Draft> {
    let fatal_count = service.copies - service.copies / 2;
    let silent = Vec::from_iter(service.voters().filter(|id| !assessment.node(*id).state.answers()));
    if service.serves {
        // A service with more members than copies keeps serving the keys that are on other nodes.
        return (silent.len() >= fatal_count).then(|| {
            let nodes = name_nodes(assessment, &silent);
            let summary = format!("some keys of {SERVICES} may have no majority without {nodes}");
            Draft::problem(Cause::NoMajority, summary, start_again(&nodes)).on(silent)
        });
    }
    let is_restoring =
        |id: u64, fault: Option<Fault>| fault == Some(Fault::Restoring) && !service.is_healthy_on(id);
    if service.replicas().any(|(id, replica)| is_restoring(id, replica.fault)) {
        return Some(restoring());
    }
    if service.awaits_init() {
        let summary = format!("no node that answers has data of {SERVICES}");
        let next_step = "For a new cluster, start all nodes and run `quorate-admin init`. Otherwise check the nodes' \
                         volumes and the seed, or restore a backup.";
        return Some(Draft::problem(Cause::AwaitsInit, summary, next_step));
    }
    if service.members.is_empty() {
        // The node that has not started the service is the cause, and has a finding of its own.
        if service.replicas().count() < assessment.survey.reports().count() {
            return None;
        }
        let summary = format!("no node that answers has joined {SERVICES}");
        let next_step = "Start all nodes in the seed. Each node's reason says what it waits for.";
        return Some(Draft::problem(Cause::Forming, summary, next_step));
    }

    let is_empty = |id: u64| service.replicas().any(|(other, it)| other == id && it.members.is_empty());
    let is_lost = |id: &u64| assessment.node(*id).state == NodeState::Replaced || is_empty(*id);
    let lost = Vec::from_iter(service.voters().filter(is_lost));
    let stopped = Vec::from_iter(silent.into_iter().filter(|id| !lost.contains(id)));
    let missing = Vec::from_iter(service.voters().filter(|id| lost.contains(id) || stopped.contains(id)));
    Some(if lost.len() >= fatal_count {
        let nodes = name_nodes(assessment, &lost);
        let summary =
            format!("the majority of {SERVICES} is lost, because {nodes} came back without the old data");
        let next_step = "If the old disks exist, start the nodes on those. Otherwise erase nothing, and follow \"Recover from a lost \
                         majority\" in the runbook, which uses `quorate-admin recover`.";
        Draft::problem(Cause::MajorityLost, summary, next_step).on(lost)
    } else if missing.len() >= fatal_count {
        let nodes = name_nodes(assessment, &missing);
        let summary = format!("there is no majority for {SERVICES} without {nodes}");
        let next_step = start_again(&name_nodes(assessment, &stopped));
        Draft::problem(Cause::NoMajority, summary, next_step).on(missing)
    } else if service.is_disputed() {
        return None;
    } else {
        let summary = format!("enough nodes answer, but they form no working majority for {SERVICES}");
        let next_step = "Wait a few seconds for an election. If this lasts, follow each node's reason.";
        Draft::problem(Cause::NoLeader, summary, next_step)
    })
}

fn start_again(nodes: &str) -> String {
    format!(
        "Start {nodes} on the same disks, or repair the network. Only if the disks are lost, follow \"Recover from a lost \
         majority\" in the runbook."
    )
}

/// Why a service is unhealthy on one node.
fn of_replica(service: &Service<'_>, node: &Node<'_>) -> Option<Draft> {
    // A node can be ready without an optional service.
    let stays = matches!(node.state, NodeState::Ready | NodeState::NotReady);
    if !stays || service.is_healthy_on(node.id) || service.awaits_init() {
        return None;
    }
    let label = node.label();
    let report = service.reports.get(&node.id);
    let reason = report.and_then(|report| report.problem.as_deref()).unwrap_or_default();
    let draft = match report.and_then(|report| report.replica.as_ref()).map(|replica| replica.fault) {
        Some(Some(Fault::DiskStalled)) => Draft::problem(
            Cause::DiskStalled,
            format!("the disk of node {label} has stalled"),
            format!("Check the disk of node {label}. If it has failed, replace the node."),
        ),
        Some(Some(Fault::Damaged)) => Draft::problem(
            Cause::Damaged,
            format!("node {label} has damaged or diverged data of {SERVICES}"),
            "Stop no other node while the peers rebuild that data. If this lasts, follow the node's reason.",
        ),
        Some(Some(Fault::Clock)) => Draft::problem(
            Cause::WrongClock,
            format!("the clock of node {label} differs from the other nodes' clocks"),
            format!("Correct the clock of node {label}."),
        ),
        Some(Some(Fault::FailedMigration)) => Draft::problem(
            Cause::MigrationFailed,
            format!("the migration of {SERVICES} has failed on node {label}"),
            format!("Upgrade no further node, and start the older program on node {label}."),
        ),
        None if report.is_some_and(|report| report.has_stopped) => Draft::problem(
            Cause::ServiceStopped,
            format!("the optional service {SERVICES} has stopped on node {label}"),
            format!("Read the error in the log of node {label}, remove its cause, and restart that node."),
        ),
        None => Draft::problem(
            Cause::Starting,
            format!("node {label} has not started {SERVICES}"),
            "Wait. If this lasts, check that all nodes in the seed run, and read each node's reason and that node's log.",
        ),
        // The outage is the cause of the rest.
        Some(_) if !service.serves => return None,
        Some(Some(Fault::Restoring)) => return Some(restoring()),
        Some(Some(Fault::CatchingUp)) => Draft::problem(
            Cause::CatchingUp,
            format!("node {label} is catching up on {SERVICES}"),
            format!("Wait until node {label} is ready, and stop no other node meanwhile."),
        ),
        Some(Some(Fault::Rejoining)) => Draft::problem(
            Cause::Starting,
            format!("node {label} has not rejoined {SERVICES} since its start"),
            format!("Wait. If this lasts, follow that node's reason: {reason}."),
        ),
        Some(Some(Fault::Other) | None) => Draft::problem(
            Cause::Unhealthy,
            format!("node {label} cannot serve {SERVICES}"),
            format!("Follow that node's reason: {reason}."),
        ),
    };
    Some(draft.on([node.id]))
}

fn restoring() -> Draft {
    let next_step = "Wait. If this lasts, check that all nodes run, and that one of them has the backup in its folder `restore`.";
    Draft::problem(Cause::Restoring, format!("the restore of {SERVICES} has not finished"), next_step)
}

fn dispute(service: &Service<'_>) -> Option<Draft> {
    service.is_disputed().then(|| {
        let summary = format!("the replicas of {SERVICES} differ, and no majority has the same state");
        Draft::problem(Cause::Disputed, summary, "Follow \"End a dispute\" in the runbook.")
    })
}

fn conflicting_types(assessment: &Assessment<'_>, service: &Service<'_>) -> Option<Draft> {
    let types = service.conflicting_types()?;
    // The structs and enums that some node lacks, and in those the names that some node lacks.
    let is_common = |part: &BTreeSet<String>| types.keys().all(|names| names.contains(part));
    let changed = Vec::from_iter(
        types.keys().map(|names| BTreeSet::from_iter(names.iter().filter(|part| !is_common(part)).flatten())),
    );
    let mut names = BTreeSet::from_iter(changed.iter().flatten());
    names.retain(|name| !changed.iter().all(|own| own.contains(*name)));
    // The type of a value is news only if each node has that field or variant.
    let differing = names.clone();
    names.retain(|name| {
        name.split_once(": ").is_none_or(|(field, _)| !differing.iter().any(|it| **it == field))
    });
    // A field that is named with its variant needs no second mention.
    let with_variant =
        BTreeSet::from_iter(names.iter().filter_map(|name| Some(name.rsplit_once('.')?.1.to_owned())));
    names.retain(|name| !with_variant.contains(name.as_str()));
    let examples = list(names.iter().take(NAMES_MAX).map(|name| format!("`{name}`")));
    let place = if examples.is_empty() { examples } else { format!(" in {examples}") };

    // A canary comes first.
    let mut groups = Vec::from_iter(types.into_values());
    groups.sort_by_key(Vec::len);
    let summary = format!(
        "the command types of {SERVICES} differ{place} between {} and {}, which have the same application version",
        name_nodes(assessment, &groups[0]),
        name_nodes(assessment, &groups[1..].concat()),
    );
    let next_step = "Upgrade no further node, and roll the upgraded nodes back. Then deploy the change with a higher \
                     `APPLICATION_VERSION`.";
    Some(Draft::problem(Cause::TypesDiffer, summary, next_step).on(groups.concat()))
}

fn resizing(assessment: &Assessment<'_>, service: &Service<'_>) -> Option<Draft> {
    // A member that is down or behind is the cause of the change, or holds it up.
    let has_failed = |id: u64| !service.is_healthy_on(id);
    if !service.serves || service.members.iter().any(|member| has_failed(member.id)) {
        return None;
    }
    if service.members.iter().any(|member| member.is_changing) {
        let summary = format!("the members of {SERVICES} are changing");
        return Some(Draft::problem(Cause::Resizing, summary, "Wait, and keep all nodes running."));
    }
    // The voters follow `size` only once all nodes have the same.
    let mut sizes = assessment.nodes.iter().map(|node| node.report.map(|report| report.size));
    let size = sizes.next()??;
    let follows_size =
        sizes.all(|other| other == Some(size)) && service.replicas().any(|(_, it)| it.follows_size);
    (follows_size && service.copies != size).then(|| {
        let summary =
            format!("the number of voters of {SERVICES} is {}, and `size` is {size}", service.copies);
        let next_step = if assessment.nodes.len() < size {
            "Start more nodes, or restart all nodes with a lower `size`."
        } else {
            "Wait for the autopilot, and keep all nodes running."
        };
        Draft::problem(Cause::Resizing, summary, next_step)
    })
}

/// How many of the differing fields and variants a finding names.
const NAMES_MAX: usize = 5;
