//! Calls that wait until this site holds all that a peer held.

use quorate_core::{NodeId, Time};

use super::error::Error;
use super::io::{Output, Reply, RequestId};
use super::node::Node;

#[derive(Clone, Copy, Debug)]
pub(crate) struct CatchUp {
    id: RequestId,
    peer: NodeId,
    /// Only the reply to a pull sent after this time includes all of the peer's earlier changes.
    since: Time,
    pub(crate) deadline: Time,
}

impl Node {
    #[cfg(feature = "driver")]
    pub(crate) fn catch_up_with(&mut self, id: RequestId, peer: NodeId, deadline: Time) {
        let limit = self.config.requests_max;
        let error = if !self.upstreams.contains_key(&peer) {
            super::error::UNLINKED
        } else if self.catch_ups.len() >= limit {
            Error::Overloaded { limit }
        } else {
            return self.catch_ups.push(CatchUp { id, peer, since: self.now, deadline });
        };
        self.out.push_back(Output::Reply { id, result: Err(error) });
    }

    pub(crate) fn answer_catch_ups(&mut self) {
        self.catch_ups.retain(|&CatchUp { id, peer, since, deadline }| {
            let is_done = self.upstreams.get(&peer).is_some_and(|link| link.even > Some(since));
            if !is_done && self.now < deadline {
                return true;
            }
            let result = if is_done { Ok(Reply::Written) } else { Err(Error::Behind { peer }) };
            self.out.push_back(Output::Reply { id, result });
            false
        });
    }
}
