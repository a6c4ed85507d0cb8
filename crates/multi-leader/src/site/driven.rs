//! Adapts a [`Node`] to the Tokio driver.

use bytes::Bytes;
use quorate_core::{Core, NodeId, Time};
use quorate_storage::error::WireError;
use quorate_storage::internal::driver::alarms::Alarm;
use quorate_storage::internal::driver::host::{Effect, Hosted};
use quorate_storage::io::Finished;

use crate::{Error, Event, Input, Node, Output, Reply, Request, RequestId, Status, wire};

/// A client's request, or an operator's call for which [`Input`] has no variant.
pub enum Call {
    Client(Request),
    Merge(NodeId),
    CatchUp(NodeId),
}

impl Hosted for Node {
    type Request = Call;
    type Reply = Result<Reply, Error>;
    type Event = Event;
    type Status = Status;

    fn decode(from: NodeId, body: Bytes) -> Result<Input, WireError> {
        Ok(Input::Message { from, message: wire::decode(body)? })
    }

    fn finished(finished: Finished) -> Input {
        Input::Finished(finished)
    }

    fn timer() -> Input {
        Input::Deadline
    }

    fn wall(wall: Time) -> Option<Input> {
        Some(Input::Wall(wall))
    }

    fn request(&mut self, now: Time, id: u64, call: Call, deadline: Time) {
        let id = RequestId(id);
        match call {
            Call::Client(request) => self.handle(now, Input::Request { id, request }),
            Call::CatchUp(peer) => {
                // Advances the node's clock to the time of the call.
                self.handle(now, Input::Deadline);
                self.catch_up_with(id, peer, deadline);
            }
            Call::Merge(peer) => {
                let result = self.merge_with(peer).map(|()| Reply::Written);
                self.out.push_back(Output::Reply { id, result });
            }
        }
    }

    fn effect(output: Output) -> Effect<Self::Reply, Event> {
        match output {
            Output::Send { to, message, urgency } => {
                Effect::Send { to, head: wire::encode(&message), slices: Vec::new(), urgency }
            }
            Output::Work(work) => Effect::Work(work),
            Output::Reply { id, result } => Effect::Reply { id: id.0, reply: result },
            Output::Event(event) => Effect::Event(event),
        }
    }

    fn alarm(event: &Event) -> Option<Alarm> {
        let text = match event {
            Event::Conflict { lost, .. } => {
                format!(
                    "last-writer-wins discarded {} concurrent versions of a key; `Event::Conflict` has them",
                    lost.len()
                )
            }
            Event::Ahead { from, store, by } => {
                format!(
                    "accepted a change from node {from} that origin {store} timestamped {by:?} in the future; \
                     synchronize the sites' clocks"
                )
            }
            Event::Damaged { .. } => {
                "a corrupt record blocks replication from this site until it is repaired or overwritten"
                    .to_owned()
            }
            Event::MetadataDamaged { what } => {
                format!("{what} is corrupt and is being repaired; check the disk")
            }
            Event::Rewound { by } => {
                format!(
                    "node {by} has writes from this site that are missing here, as after a restore from backup; \
                     they replicate back"
                )
            }
            Event::Refused { from, reason } => format!("dropped a message from node {from}: {reason}"),
            _ => return None,
        };
        let is_damage = matches!(event, Event::Damaged { .. } | Event::MetadataDamaged { .. });
        Some(if is_damage { Alarm::Error(text) } else { Alarm::Warning(text) })
    }

    fn status(&self) -> Status {
        self.status()
    }
}
