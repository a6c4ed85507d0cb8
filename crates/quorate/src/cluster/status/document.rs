//! Puts a survey into the public form of the status.

use std::collections::BTreeMap;
use std::time::SystemTime;

use quorate_operator::report::{JobReport, JobResult};
use quorate_operator::status::{
    CheckStatus, ClusterStatus, Finding, JobStatus, NodeStatus, ReplicaStatus, ServiceStatus, State,
    WorkStatus,
};

use super::assessment::{Assessment, Node, Service};
use super::survey::{Answer, Survey};
use super::{findings, last_errors};

pub(super) fn of(survey: &Survey) -> ClusterStatus {
    let assessment = Assessment::of(survey);
    let findings = findings::of(&assessment);
    let serving = assessment.required().filter(|service| service.serves).count();
    let is_down = |service: &&Service<'_>| !service.serves;
    let down = Vec::from_iter(assessment.required().filter(is_down));
    let state = if assessment.required().next().is_none() || down.iter().any(|service| !service.is_optional())
    {
        State::Unavailable
    } else if down.is_empty() && findings.iter().all(|finding| finding.warning) {
        State::Healthy
    } else {
        State::Degraded
    };
    let fault_tolerance = assessment.required().map(|service| service.fault_tolerance).min().unwrap_or(0);
    ClusterStatus {
        cluster: survey.cluster.clone(),
        state,
        verdict: verdict(state, serving, findings.first()),
        fault_tolerance,
        limiting_services: limiting_services(&assessment, fault_tolerance),
        next_step: findings.first().map(|finding| finding.next_step.clone()),
        findings,
        nodes: assessment.nodes.iter().map(|it| node(&assessment, it)).collect(),
        services: assessment.services.iter().map(|it| service(&assessment, it)).collect(),
        work: assessment.services.iter().flat_map(work).collect(),
        jobs: jobs(survey),
        backup_age_seconds: success_age_seconds(survey.jobs().filter(|job| job.is_backup)),
        seen_by: survey.viewer.to_string(),
        time: humantime::format_rfc3339_seconds(survey.time.max(SystemTime::UNIX_EPOCH)).to_string(),
    }
}

fn verdict(state: State, serving: usize, first: Option<&Finding>) -> String {
    let opening = match state {
        State::Healthy => "The cluster is healthy",
        State::Degraded => "The cluster serves",
        State::Unavailable if serving == 0 => "The cluster is unavailable",
        State::Unavailable => "Some services are unavailable",
    };
    match first {
        None => format!("{opening}."),
        Some(finding) if state == State::Unavailable => format!("{opening}: {}.", finding.summary),
        Some(finding) => format!("{opening}, but {}.", finding.summary),
    }
}

fn limiting_services(assessment: &Assessment<'_>, fault_tolerance: usize) -> Vec<String> {
    let is_limiting = |service: &&Service<'_>| service.fault_tolerance == fault_tolerance;
    if assessment.required().all(|service| is_limiting(&service)) {
        return Vec::new();
    }
    assessment.required().filter(is_limiting).map(|service| service.name.to_owned()).collect()
}

fn node(assessment: &Assessment<'_>, node: &Node<'_>) -> NodeStatus {
    let report = node.report;
    let reason = match assessment.survey.peers.get(&node.id).map(|peer| &peer.answer) {
        Some(Answer::Silence(reason)) => Some(reason.clone()),
        _ => None,
    };
    let last_error = assessment.survey.last_error(node.id).map(last_errors::describe);
    let release = report.map(|report| report.release.clone());
    NodeStatus {
        id: node.id.to_string(),
        address: node.address.cloned(),
        state: node.state,
        reason: last_error.or(reason),
        zone: report.and_then(|report| report.zone.clone()),
        release,
        application_version: node.application_version(),
        uptime_seconds: report.map(|report| report.uptime_seconds),
        disk_used_bytes: report.and_then(|report| report.disk_used_bytes),
        disk_free_bytes: report.and_then(|report| report.disk_free_bytes),
        safe_to_stop: assessment.is_safe_to_stop(node),
        checks: node
            .checks()
            .map(|(name, passes)| CheckStatus { name: name.clone(), passes: *passes })
            .collect(),
    }
}

fn service(assessment: &Assessment<'_>, service: &Service<'_>) -> ServiceStatus {
    ServiceStatus {
        name: service.name.to_owned(),
        kind: service.kind.to_owned(),
        required: service.is_required,
        optional: service.is_optional(),
        state: service.state(),
        fault_tolerance: service.fault_tolerance,
        committed_version: service.committed_version(),
        replicas: assessment.nodes.iter().map(|node| replica(service, node)).collect(),
    }
}

fn replica(service: &Service<'_>, node: &Node<'_>) -> ReplicaStatus {
    let report = service.reports.get(&node.id);
    let own = report.and_then(|report| report.replica.as_ref());
    let member = service.members.iter().find(|member| member.id == node.id);
    // What each node, including the leaders, has in its list about this node.
    let listed = || service.replicas().flat_map(|(_, it)| &it.members).filter(|member| member.id == node.id);
    let role = match own {
        Some(own) if own.is_leader && service.serves => Some("leader".to_owned()),
        _ => member.map(|member| member.role.clone()),
    };
    let reason = match report {
        Some(report) => report.problem.clone(),
        None => node.report.map(|_| "the node has not started this service".to_owned()),
    };
    let own_lag = own.filter(|own| !own.members.is_empty()).and_then(|own| own.lag);
    let led_bytes = listed().filter_map(|member| member.led_bytes).reduce(u64::saturating_add);
    ReplicaStatus {
        node: node.id.to_string(),
        role,
        healthy: node.report.map(|_| reason.is_none()),
        reason,
        lag: listed().filter_map(|member| member.lag).chain(own_lag).max(),
        bytes: own.and_then(|own| own.bytes.or(led_bytes)),
        committed_version: own.and_then(|own| own.committed_version),
    }
}

fn work(service: &Service<'_>) -> Vec<WorkStatus> {
    let mut all = Vec::new();
    for (id, replica) in service.replicas() {
        for work in &replica.work {
            all.push(WorkStatus {
                node: id.to_string(),
                service: service.name.to_owned(),
                work: work.clone(),
            });
        }
    }
    all
}

fn jobs(survey: &Survey) -> Vec<JobStatus> {
    let mut jobs = BTreeMap::new();
    for (id, node) in survey.reports() {
        for report in &node.jobs {
            let job = jobs.entry(&report.name).or_insert_with(|| JobStatus {
                name: report.name.clone(),
                node: None,
                result: JobResult::None,
                success_age_seconds: success_age_seconds(survey.jobs().filter(|job| job.name == report.name)),
            });
            if report.is_held {
                job.node = Some(id.to_string());
            }
            let (result, _) = survey.result_of(id, report);
            job.result = job.result.min(result);
        }
    }
    jobs.into_values().collect()
}

/// The age of the newest run. Each node measures it with its own clock, and the highest counts, so that one slow
/// clock cannot hide an old backup.
fn success_age_seconds<'a>(reports: impl Iterator<Item = &'a JobReport>) -> Option<u64> {
    let (_, age) = reports.filter_map(|job| Some((job.succeeded_run, job.success_age_seconds?))).max()?;
    Some(age)
}
