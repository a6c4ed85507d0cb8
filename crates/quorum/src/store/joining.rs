//! Adds a node that has found a cluster behind its seed. Once a view lists the node, the members complete the change.

use std::time::Duration;

use quorate_core::Time;
use quorate_storage::internal::LOG_TARGET;
use tokio::sync::oneshot::{self, Receiver, error::TryRecvError};

use super::commands::Command;
use crate::{Completed, Member, MemberChange, Procedure, ProcedureError};

pub(super) struct Joining {
    pub(super) member: Member,
    /// The result of the current attempt. Dropping it cancels that.
    attempt: Option<Receiver<Result<Completed, ProcedureError>>>,
    retry_at: Time,
}

impl Joining {
    pub(super) fn new(member: Member) -> Self {
        Self { member, attempt: None, retry_at: Time::ZERO }
    }

    /// The next attempt, if one is due.
    pub(super) fn tick(&mut self, now: Time) -> Option<Command> {
        match self.attempt.as_mut().map(Receiver::try_recv) {
            None if now >= self.retry_at => {
                let (reply, attempt) = oneshot::channel();
                self.attempt = Some(attempt);
                let procedure = Procedure::Change(MemberChange::new().add_node(self.member));
                return Some(Command::Procedure { procedure, reply });
            }
            None | Some(Err(TryRecvError::Empty)) => {}
            Some(ended) => {
                if let Ok(Err(error)) = ended {
                    let node = self.member.node;
                    tracing::warn!(target: LOG_TARGET, %node, "the node has not joined its cluster, and tries again: {error}");
                }
                (self.attempt, self.retry_at) = (None, now + RETRY);
            }
        }
        None
    }
}

const RETRY: Duration = Duration::from_secs(10);
