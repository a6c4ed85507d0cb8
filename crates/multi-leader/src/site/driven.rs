//! Adapts a [`Node`] to the Tokio driver.

use bytes::Bytes;
use quorate_core::{NodeId, Time};
use quorate_driver::Error as DriverError;
use quorate_driver::handle::Unhealthy;
use quorate_storage::error::WireError;
use quorate_storage::internal::driver::alarms::Alarm;
use quorate_storage::internal::driver::host::{Effect, Hosted, Telemetry};
use quorate_storage::io::Finished;

use crate::node::call::Call;
use crate::protocol::{Input, Message, Node, Output, Reply, RequestId};
use crate::{Error, Event, Status};

impl Hosted for Node {
    type Request = Call;
    type Reply = Reply;
    type Error = Error;
    type Event = Event;
    type Status = Status;

    const METRICS: &'static str = "quorate_multi_leader";

    fn decode(from: NodeId, body: Bytes) -> Result<Input, WireError> {
        Ok(Input::Message { from, message: Message::decode(body)? })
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
        self.call(now, RequestId(id), call, deadline);
    }

    fn effect(output: Output) -> Effect<Self> {
        match output {
            Output::Send { to, message, urgency } => {
                Effect::Send { to, head: message.encode(), slices: Vec::new(), urgency }
            }
            Output::Work(work) => Effect::Work(work),
            Output::Reply { id, result } => Effect::Reply { id: id.0, result },
            Output::Event(event) => Effect::Event(event),
        }
    }

    fn unanswered(error: DriverError) -> Error {
        match error {
            DriverError::Full { limit, .. } => Error::Overloaded { limit },
            DriverError::NotRunning => Error::NotRunning,
            _ => Error::Stopped,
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
                "a corrupt record is not replicated until it is repaired or overwritten; `Event::Damaged` names its key"
                    .to_owned()
            }
            Event::Oversized { bytes, limit, .. } => {
                format!(
                    "a key is not replicated, because its versions take {bytes} bytes and a message holds {limit}; \
                     overwrite the key that `Event::Oversized` names"
                )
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
        let is_error =
            matches!(event, Event::Damaged { .. } | Event::MetadataDamaged { .. } | Event::Oversized { .. });
        Some(if is_error { Alarm::Error(text) } else { Alarm::Warning(text) })
    }

    fn kind(event: &Event) -> &'static str {
        match event {
            Event::Conflict { .. } => "conflict",
            Event::Ahead { .. } => "clock_ahead",
            Event::Comparing { .. } => "resynchronization",
            Event::Damaged { .. } => "record_corrupt",
            Event::Mended { .. } => "record_repaired",
            Event::MetadataDamaged { .. } => "metadata_corrupt",
            Event::Rewound { .. } => "restored",
            Event::Refused { .. } => "message_refused",
            Event::Oversized { .. } => "record_oversized",
        }
    }

    fn status(&self) -> Status {
        self.status()
    }

    fn health(&self, _: Time) -> Result<(), Unhealthy> {
        if self.is_ready() {
            Ok(())
        } else {
            Err(Unhealthy::new("the site is loading or rebuilding its indexes"))
        }
    }

    fn gauges(status: &Status, telemetry: &Telemetry) {
        telemetry.gauge("last_change", None, status.changes as f64);
        telemetry.gauge("tombstones", None, status.removed as f64);
        for (peer, lag) in &status.links {
            telemetry.seconds("lag_seconds", Some(*peer), lag.time);
            telemetry.gauge(
                "lag_changes",
                Some(*peer),
                lag.changes.map_or(f64::INFINITY, |changes| changes as f64),
            );
        }
    }
}
