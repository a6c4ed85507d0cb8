//! The status of a cluster, for a terminal.

use std::time::Duration;

use quorate_operator::report::JobResult;
use quorate_operator::status::{
    ClusterStatus, JobStatus, NodeState, NodeStatus, ReplicaStatus, ServiceStatus, State, WorkStatus,
};

use crate::output::{or_dash, printable, size, table};

pub(super) fn of(status: &ClusterStatus) -> String {
    let nodes = table(
        [
            "ADDRESS",
            "ID",
            "STATE",
            "ZONE",
            "RELEASE",
            "APPLICATION",
            "UPTIME",
            "DISK",
            "FREE",
            "SAFE TO STOP",
        ],
        status.nodes.iter().map(node_row),
    );
    let mut rows = Vec::new();
    for service in &status.services {
        rows.extend(
            status.nodes.iter().zip(&service.replicas).map(|(node, it)| replica_row(service, node, it)),
        );
    }
    let mut sections = vec![
        summary(status),
        nodes,
        table(["SERVICE", "NODE", "ROLE", "LAG", "SIZE", "VERSION", "HEALTH"], rows),
    ];
    if !status.work.is_empty() {
        let rows = status.work.iter().map(|work| work_row(status, work));
        sections.push(table(["SERVICE", "NODE", "IN PROGRESS", "DONE", "TOTAL"], rows));
    }
    if !status.jobs.is_empty() {
        let rows = status.jobs.iter().map(|job| job_row(status, job));
        sections.push(table(["JOB", "NODE", "LAST SUCCESS", "RESULT"], rows));
    }
    sections.push(format!("Newest scheduled backup: {}.\n", ago(status.backup_age_seconds)));
    sections.join("\n")
}

pub(super) fn tolerance(status: &ClusterStatus) -> String {
    let clause = match status.fault_tolerance {
        0 => "no further node can fail".to_owned(),
        1 => "1 more node can fail".to_owned(),
        count => format!("{count} more nodes can fail"),
    };
    if status.limiting_services.is_empty() {
        return clause;
    }
    format!("{clause} (limited by `{}`)", printable(&status.limiting_services.join("`, `")))
}

fn summary(status: &ClusterStatus) -> String {
    let mut lines = vec![status.verdict.clone()];
    if status.state != State::Unavailable {
        lines.push(format!("Fault tolerance: {}.", tolerance(status)));
    }
    lines.extend(status.next_step.iter().map(|step| format!("Next step: {step}")));
    for finding in status.findings.iter().skip(1) {
        let label = if finding.warning { "Warning" } else { "Also" };
        lines.push(format!("{label}: {}. {}", finding.summary, finding.next_step));
    }
    lines.iter().map(|line| printable(line) + "\n").collect()
}

fn node_row(node: &NodeStatus) -> [String; 10] {
    let state = match node.state {
        NodeState::Ready => "ready",
        NodeState::NotReady => "not ready",
        NodeState::Stopping => "stopping",
        NodeState::Unreachable => "unreachable",
        NodeState::Replaced => "replaced",
        NodeState::Unknown => "unknown",
    };
    [
        or_dash(node.address.as_ref()),
        node.id.clone(),
        state.to_owned(),
        or_dash(node.zone.as_ref()),
        or_dash(node.release.as_ref()),
        or_dash(node.application_version),
        or_dash(node.uptime_seconds.map(age)),
        or_dash(node.disk_used_bytes.map(size)),
        or_dash(node.disk_free_bytes.map(size)),
        or_dash(node.safe_to_stop.map(|is_safe| if is_safe { "yes" } else { "no" })),
    ]
}

fn replica_row(service: &ServiceStatus, node: &NodeStatus, replica: &ReplicaStatus) -> [String; 7] {
    let health = match replica.healthy {
        Some(_) => replica.reason.as_deref().unwrap_or("ok"),
        None if node.state == NodeState::Replaced => "another node has its address",
        None => node.reason.as_deref().unwrap_or("its release cannot report"),
    };
    [
        service.name.clone(),
        node.label().to_owned(),
        or_dash(replica.role.as_ref()),
        or_dash(replica.lag),
        or_dash(replica.bytes.map(size)),
        or_dash(replica.committed_version),
        health.to_owned(),
    ]
}

fn work_row(status: &ClusterStatus, WorkStatus { node, service, work }: &WorkStatus) -> [String; 5] {
    let amount = |count: u64| match work.unit.as_deref() {
        Some("bytes") => size(count),
        unit => format!("{count} {}", unit.unwrap_or_default()),
    };
    [
        service.clone(),
        label(status, node),
        work.task.clone(),
        or_dash(work.done.map(amount)),
        or_dash(work.total.map(amount)),
    ]
}

fn job_row(status: &ClusterStatus, job: &JobStatus) -> [String; 4] {
    let result = match job.result {
        JobResult::Failed => "failed",
        JobResult::Overdue => "overdue",
        JobResult::Warning => "warning",
        JobResult::Ok => "ok",
        JobResult::None => "-",
    };
    let node = or_dash(job.node.as_ref().map(|node| label(status, node)));
    [job.name.clone(), node, ago(job.success_age_seconds), result.to_owned()]
}

fn ago(seconds: Option<u64>) -> String {
    seconds.map_or_else(|| "none known".to_owned(), |seconds| format!("{} ago", age(seconds)))
}

fn label(status: &ClusterStatus, id: &str) -> String {
    status.nodes.iter().find(|node| node.id == id).map_or(id, NodeStatus::label).to_owned()
}

/// The two largest units, such as `3h25m`.
fn age(seconds: u64) -> String {
    humantime::format_duration(Duration::from_secs(seconds)).to_string().split(' ').take(2).collect()
}
