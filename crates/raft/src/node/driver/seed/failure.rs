//! Tells the peers that this node stops after a failure. A survivor could not otherwise distinguish that from
//! a broken network.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_transport::{Lane, Message, Transport};

use super::Seeding;
use crate::node::links::RAFT_PROTOCOL;
use crate::node::stop::StopReason;
use crate::storage::StorageError;
use crate::types::config::Config;

/// The kind of a failure. The error's text stays on its node, because a panic's message can contain the
/// application's data.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Failure {
    StateMachine = 1,
    FullDisk = 2,
    Storage = 3,
    /// Also the kinds of a later release.
    Other = 0,
}

impl Failure {
    pub(super) fn decode(code: u8) -> Self {
        let known = [Self::StateMachine, Self::FullDisk, Self::Storage];
        known.into_iter().find(|failure| *failure as u8 == code).unwrap_or(Self::Other)
    }

    fn of(reason: &StopReason) -> Option<Self> {
        match reason {
            StopReason::Shutdown | StopReason::Runtime => None,
            StopReason::StateMachine(_) => Some(Self::StateMachine),
            StopReason::Storage(StorageError::Full(_)) => Some(Self::FullDisk),
            StopReason::Storage(_) => Some(Self::Storage),
            StopReason::Bug(_) | StopReason::Misconfigured(_) => Some(Self::Other),
        }
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::StateMachine => {
                "its state machine failed, as at a panic in `apply` (its log has the error and the remedy)"
            }
            Self::FullDisk => "its disk is full (enlarge the volume, and start that node)",
            Self::Storage => "its storage failed (its log has the error)",
            Self::Other => "of an error that its log names",
        })
    }
}

/// What a stopping node needs for its last introduction.
pub(crate) struct FailureNotice {
    transport: Arc<dyn Transport>,
    seeding: Seeding,
    group: u64,
    /// How long a silent peer may delay the stop.
    limit: Duration,
}

impl FailureNotice {
    pub(super) fn new(config: &Config, transport: Arc<dyn Transport>, seeding: Seeding) -> Self {
        Self { transport, seeding, group: config.group, limit: config.election_timeout_min }
    }

    /// The calls to all known peers, unless the stop is no failure. A lost call costs only the precision of a
    /// message.
    pub(crate) fn send(self, reason: &StopReason) -> Option<impl Future<Output = ()> + Send + use<>> {
        let failure = Failure::of(reason)?;
        let mut state = self.seeding.lock();
        state.own.failure = Some(failure);
        state.own.wants_to_join = false;
        state.own.leader = None;
        let body = state.own.encode();
        let peers = Vec::from_iter(state.heard.keys().copied());
        drop(state);
        Some(async move {
            let call = |peer| {
                let notice = Message::new(RAFT_PROTOCOL, body.clone()).on_channel(self.group);
                self.transport.call(peer, notice.on_lane(Lane::Control).within(self.limit))
            };
            join_all(peers.into_iter().map(call)).await;
        })
    }
}
