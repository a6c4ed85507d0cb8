//! Calls that wait until this site holds all that a peer held.

use quorate_core::{NodeId, Time};

use super::context::Ctx;
use super::error::Error;
use super::io::{Reply, RequestId};
use super::pull::Puller;

#[derive(Clone, Debug, Default)]
pub(crate) struct CatchUps(Vec<CatchUp>);

#[derive(Clone, Copy, Debug)]
struct CatchUp {
    id: RequestId,
    peer: NodeId,
    /// Only the reply to a pull sent after this time includes all of the peer's earlier changes.
    since: Time,
    deadline: Time,
}

impl CatchUps {
    #[cfg(feature = "driver")]
    pub(crate) fn start(&mut self, cx: &mut Ctx, id: RequestId, peer: NodeId, deadline: Time) {
        let limit = cx.config.requests_max;
        if !cx.config.links.contains_key(&peer) {
            cx.reply(id, Err(super::error::UNLINKED));
        } else if self.0.len() >= limit {
            cx.reply(id, Err(Error::Overloaded { limit }));
        } else {
            self.0.push(CatchUp { id, peer, since: cx.now, deadline });
        }
    }

    pub(crate) fn deadline(&self) -> Option<Time> {
        self.0.iter().map(|call| call.deadline).min()
    }

    /// Replies to the calls that are complete or have timed out.
    pub(crate) fn answer(&mut self, cx: &mut Ctx, puller: &Puller) {
        self.0.retain(|&CatchUp { id, peer, since, deadline }| {
            let is_done = puller.has_caught_up(peer, since);
            if !is_done && cx.now < deadline {
                return true;
            }
            cx.reply(id, if is_done { Ok(Reply::Written) } else { Err(Error::Behind { peer }) });
            false
        });
    }
}
