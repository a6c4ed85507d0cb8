//! The report of a node about its Raft group.

use super::report::{Fault, MemberReport, ReplicaReport, Work};
use crate::engine::status::{Availability, Awaited};
use crate::engine::{RoleKind, Status};
use crate::node::driver::Request;
use crate::node::{AnyNode, Node};
use crate::types::error::AdminError;
use crate::types::membership::{Member, MemberRole};
use crate::types::state_machine::StateMachine;

impl<S: StateMachine> Node<S> {
    /// For `quorate::Cluster` only. It sends no message, and waits for neither the disk nor the state
    /// machine.
    #[doc(hidden)]
    pub async fn report(&self) -> Result<ReplicaReport, AdminError> {
        Box::pin(report(&self.any)).await
    }
}

async fn report(node: &AnyNode) -> Result<ReplicaReport, AdminError> {
    let members = node.ask(Request::LocalMembers).await?;
    let measures = node.ask(Request::Measures).await?;
    let status = node.status();
    let is_leader = status.role == RoleKind::Leader;
    let member = |member: &Member| {
        let has_vote = member.role == MemberRole::Voter;
        let role = match member.role {
            MemberRole::Voter => "voter",
            MemberRole::Learner if member.changing => "joining",
            MemberRole::Learner => "spare",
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
    Ok(ReplicaReport {
        has_majority: status.leader.is_some() && !is_cut_off,
        is_leader,
        fault: Fault::of(&status),
        is_disputed: status.is_disputed,
        members: members.nodes.iter().map(member).collect(),
        members_version: members.version,
        copies: members.voters().count(),
        fault_tolerance: status.fault_tolerance,
        lag: status.leader.map(|_| status.commit.saturating_sub(status.applied)),
        bytes: measures.bytes,
        committed_version: Some(status.application_version),
        work: Vec::from_iter(work(&status, measures.download)),
        ..ReplicaReport::default()
    })
}

fn work(status: &Status, download: Option<(u64, u64)>) -> Option<Work> {
    if let Some((done, total)) = download {
        return Some(Work::counted("receiving a snapshot", done, Some(total), "bytes"));
    }
    if status.applied < status.snapshot.index {
        return Some(Work::uncounted("loading a snapshot"));
    }
    match status.awaited {
        Some(Awaited::Trial) => Some(Work::uncounted("trying a migration")),
        Some(_) if status.applied < status.commit => {
            Some(Work::counted("applying the log", status.applied, Some(status.commit), "entries"))
        }
        _ => None,
    }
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
