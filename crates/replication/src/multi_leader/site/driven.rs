//! Adapts a [`Node`] to the Tokio driver.

use bytes::Bytes;
use quorate_core::{Core, NodeId, Time};

use crate::driver::alarms::Alarm;
use crate::driver::host::{Effect, Hosted};
use crate::multi_leader::{
    Error, Event, Input, Message, Node, Output, Reply, Request, RequestId, Status, wire,
};
use crate::wire::WireError;
use crate::work::Finished;

/// A node that also takes the operator's calls, for which [`Input`] has no variant.
pub(super) struct Driven(pub(super) Node);

pub(super) enum Call {
    Client(Request),
    Merge(NodeId),
}

#[expect(clippy::large_enum_variant, reason = "it is handled at once, never stored")]
pub(super) enum Step {
    Input(Input),
    Merge(RequestId, NodeId),
}

impl Core for Driven {
    type Input = Step;
    type Output = Output;

    fn handle(&mut self, now: Time, step: Step) {
        match step {
            Step::Input(input) => self.0.handle(now, input),
            Step::Merge(id, peer) => {
                let result = self.0.merge_with(peer).map(|()| Reply::Written);
                self.0.out.push_back(Output::Reply { id, result });
            }
        }
    }

    fn poll(&mut self) -> Option<Output> {
        self.0.poll()
    }

    fn deadline(&self) -> Option<Time> {
        self.0.deadline()
    }

    fn fingerprint(&self) -> u64 {
        self.0.fingerprint()
    }
}

impl Hosted for Driven {
    type Message = Message;
    type Request = Call;
    type Reply = Result<Reply, Error>;
    type Event = Event;
    type Status = Status;

    fn decode(body: Bytes) -> Result<Message, WireError> {
        wire::decode(body)
    }

    fn message(from: NodeId, message: Message) -> Step {
        Step::Input(Input::Message { from, message })
    }

    fn finished(finished: Finished) -> Step {
        Step::Input(Input::Finished(finished))
    }

    fn request(id: u64, call: Call, _: Time) -> Step {
        match call {
            Call::Client(request) => Step::Input(Input::Request { id: RequestId(id), request }),
            Call::Merge(peer) => Step::Merge(RequestId(id), peer),
        }
    }

    fn passed() -> Step {
        Step::Input(Input::Deadline)
    }

    fn wall(wall: Time) -> Option<Step> {
        Some(Step::Input(Input::Wall(wall)))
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
                format!("last-writer-wins discarded {} concurrent versions of a key", lost.len())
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
        self.0.status()
    }
}
