//! The report of a node about its Raft group.

use quorate_raft::client::Measures;
use quorate_raft::error::AdminError;
use quorate_raft::members::{Member, MemberRole, Members};
use quorate_raft::status::{Availability, RoleKind, Status};
use quorate_raft::{Node, StateMachine};

use crate::report::{Fault, MemberReport, ReplicaReport, Work};

/// It sends no message, and waits for neither the disk nor the state machine.
pub async fn report<S: StateMachine>(node: &Node<S>) -> Result<ReplicaReport, AdminError> {
    let members = node.local_members().await?;
    let measures = node.measures().await?;
    Ok(describe(&node.status(), &members, &measures))
}

fn describe(status: &Status, members: &Members, measures: &Measures) -> ReplicaReport {
    let is_leader = status.role == RoleKind::Leader;
    let member = |member: &Member| {
        let has_vote = member.role == MemberRole::Voter;
        let role = match member.role {
            MemberRole::Voter => "voter",
            _ if member.changing => "joining",
            _ => "spare",
        };
        MemberReport {
            id: member.id.get(),
            address: (!member.address.is_empty()).then(|| member.address.clone()),
            role: role.to_owned(),
            has_vote,
            is_changing: member.changing,
            lag: if is_leader { member.lag } else { None },
            led_bytes: None,
        }
    };
    let is_cut_off =
        matches!(status.availability, Availability::CommitStalled | Availability::LeaderUnreachable);
    ReplicaReport {
        has_majority: status.leader.is_some() && !is_cut_off,
        is_leader,
        fault: Fault::of(status),
        is_disputed: status.is_disputed,
        members: members.nodes.iter().map(member).collect(),
        members_version: members.version,
        copies: members.voters().count(),
        fault_tolerance: status.fault_tolerance,
        lag: status.leader.map(|_| status.commit.saturating_sub(status.applied)),
        bytes: measures.bytes,
        committed_version: Some(status.application_version),
        work: Vec::from_iter(work(status, measures)),
        ..ReplicaReport::default()
    }
}

fn work(status: &Status, measures: &Measures) -> Option<Work> {
    if let Some((done, total)) = measures.download {
        return Some(Work::counted("receiving a snapshot", done, Some(total), "bytes"));
    }
    if status.applied < status.snapshot.index {
        return Some(Work::uncounted("loading a snapshot"));
    }
    if measures.is_trying_migration {
        return Some(Work::uncounted("trying a migration"));
    }
    let is_applying = status.availability == Availability::CatchingUp && status.applied < status.commit;
    is_applying.then(|| Work::counted("applying the log", status.applied, Some(status.commit), "entries"))
}

impl Fault {
    /// In the order in which a health check names them.
    pub fn of(status: &Status) -> Option<Self> {
        match status.availability {
            _ if status.has_damaged_log => Some(Self::Damaged),
            _ if status.has_failed_migration => Some(Self::FailedMigration),
            Availability::Quarantined => Some(Self::Damaged),
            Availability::DiskStalled => Some(Self::DiskStalled),
            Availability::CatchingUp => Some(Self::CatchingUp),
            // Such a node is unhealthy only until the autopilot has given it its place.
            Availability::Ready => Some(Self::CatchingUp),
            _ if status.last.index == 0 => Some(Self::CatchingUp),
            _ => None,
        }
    }
}
