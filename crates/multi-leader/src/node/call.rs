//! The calls of a [`Site`](crate::Site).

use quorate_core::{Core, NodeId, Time};

use super::Node;
use crate::io::{Input, Reply, Request, RequestId};

/// A client's request, or an operator's call for which [`Input`] has no variant.
pub enum Call {
    Client(Request),
    Merge(NodeId),
    CatchUp(NodeId),
}

impl Node {
    pub(crate) fn call(&mut self, now: Time, id: RequestId, call: Call, deadline: Time) {
        match call {
            Call::Client(request) => self.handle(now, Input::Request { id, request }),
            Call::CatchUp(peer) => {
                // Advances the node's clock to the time of the call.
                self.handle(now, Input::Deadline);
                self.catch_ups.start(&mut self.cx, id, peer, deadline);
            }
            Call::Merge(peer) => {
                let result = self.merge_with(peer).map(|()| Reply::Written);
                self.cx.reply(id, result);
            }
        }
    }
}
