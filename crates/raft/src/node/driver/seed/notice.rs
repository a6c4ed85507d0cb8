//! Tells the peers that this node stops after a failure. A survivor could not otherwise distinguish that from
//! a broken network.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use quorate_transport::{Lane, Message, Transport};

use super::failure::Failure;
use super::shared::Seeding;
use crate::node::links::RAFT_PROTOCOL;
use crate::node::stop::StopReason;
use crate::types::config::Config;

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
