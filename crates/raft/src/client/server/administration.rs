//! Carries out administrative requests on a node.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::Outcome;
use quorate_driver::handle::{Handle, Replicated};
use quorate_transport::Access;
use tokio::sync::Semaphore;

use super::backup::Downloads;
use super::caller::Caller;
use super::readiness::caught_up;
use crate::client::admin::messages::{AdminRequest, Health, MemberList, encode};
use crate::client::protocol::{Code, Failure};
use crate::engine::{History, RoleKind};
use crate::node::AnyNode;
use crate::types::error::AdminError;

pub(super) struct Administration {
    downloads: Downloads,
    /// For callers that may only ask, so that they cannot use up the node's own checks.
    stop_checks: Semaphore,
}

impl Default for Administration {
    fn default() -> Self {
        Self { downloads: Downloads::default(), stop_checks: Semaphore::new(STOP_CHECKS_MAX) }
    }
}

impl Administration {
    pub(super) async fn run(
        &self,
        node: &AnyNode,
        caller: Caller,
        request: AdminRequest,
    ) -> Result<Bytes, Failure> {
        if !request.is_question() {
            caller.require(Access::Administer)?;
        }
        if !matches!(
            request,
            AdminRequest::Health
                | AdminRequest::KeepReplica
                | AdminRequest::ReserveStop { .. }
                | AdminRequest::BackupChunk { .. }
        ) {
            caught_up(node).await?;
        }
        match request {
            AdminRequest::Members => encode(&MemberList::from(node.members().await?)),
            AdminRequest::Change(steps) => {
                encode(&MemberList::from(node.change_members(steps.into()).await?))
            }
            AdminRequest::Transfer(to) => encode(&node.transfer_leadership(to.into()).await?),
            AdminRequest::Snapshot => {
                let last = node.snapshot().await?;
                encode(&(last.term, last.index))
            }
            AdminRequest::CommitVersion(version) => encode(&node.commit_version(version).await?),
            AdminRequest::KeepReplica => encode(&MemberList::from(node.keep_replica().await?)),
            AdminRequest::Health => health(node),
            AdminRequest::ReserveStop { millis } => {
                let busy = |_| Code::Busy.because("too many stop checks are running");
                let is_limited = caller.access < Access::Administer;
                let _permit =
                    if is_limited { Some(self.stop_checks.try_acquire().map_err(busy)?) } else { None };
                let answer = node.reserve_stop(Duration::from_millis(millis)).await;
                encode(&answer.as_ref().err().map(|why| why.reason()))
            }
            AdminRequest::StartBackup => self.start_backup(node, History::Included).await,
            AdminRequest::StartBackupWithoutHistory => self.start_backup(node, History::Omitted).await,
            AdminRequest::BackupChunk { download } => self.downloads.next(download).await,
        }
    }

    async fn start_backup(&self, node: &AnyNode, history: History) -> Result<Bytes, Failure> {
        let (download, last) = self.downloads.start(node, history).await?;
        encode(&(download, last.term, last.index))
    }
}

fn health(node: &AnyNode) -> Result<Bytes, Failure> {
    let status = node.status();
    let problem = node.health().err().map(|why| why.to_string());
    let is_leader = status.role == RoleKind::Leader;
    encode(&Health {
        problem,
        is_leader,
        term: status.term,
        applied: status.applied,
        fault_tolerance: status.fault_tolerance,
        dropped_fields: node.lost_fields(),
        is_disputed: status.is_disputed,
    })
}

impl From<AdminError> for Failure {
    fn from(error: AdminError) -> Self {
        let code = match &error {
            AdminError::NoLeader => Code::Elsewhere,
            AdminError::Overloaded => Code::Busy,
            AdminError::NotRunning => Code::Closed,
            error if error.outcome() == Outcome::NotDone => Code::Refused,
            _ => Code::InDoubt,
        };
        code.because(error)
    }
}

const STOP_CHECKS_MAX: usize = 16;
