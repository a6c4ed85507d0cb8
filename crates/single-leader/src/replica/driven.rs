//! Adapts a [`Node`] to the Tokio driver.

use bytes::Bytes;
use quorate_core::{Core, NodeId, Time};
use quorate_driver::Error as DriverError;
use quorate_driver::handle::Unhealthy;
use quorate_storage::error::WireError;
use quorate_storage::internal::LOG_TARGET;
use quorate_storage::internal::driver::alarms::Alarm;
use quorate_storage::internal::driver::host::{Effect, Hosted, Telemetry};
use quorate_storage::io::Finished;

use crate::protocol::{Input, Message, Node, Output, Reply, Request, RequestId};
use crate::{Error, Event, Status};

impl Hosted for Node {
    type Request = Request;
    type Reply = Reply;
    type Error = Error;
    type Event = Event;
    type Status = Status;

    const METRICS: &'static str = "quorate_single_leader";

    fn decode(from: NodeId, body: Bytes) -> Result<Input, WireError> {
        Ok(Input::Message { from, message: Message::decode(body)? })
    }

    fn finished(finished: Finished) -> Input {
        Input::Finished(finished)
    }

    fn request(&mut self, now: Time, id: u64, request: Request, deadline: Time) {
        self.handle(now, Input::Request { id: RequestId(id), request, deadline });
    }

    fn timer() -> Input {
        Input::Deadline
    }

    fn wall(_: Time) -> Option<Input> {
        None
    }

    fn effect(output: Output) -> Effect<Self> {
        match output {
            Output::Send { to, message, urgency } => {
                let (head, slices) = message.encode();
                Effect::Send { to, head, slices, urgency }
            }
            Output::Work(work) => Effect::Work(work),
            Output::Reply { id, result } => Effect::Reply { id: id.0, result },
            Output::Event(event) => {
                if let Event::Unfollowed { by } = event {
                    tracing::error!(
                        target: LOG_TARGET,
                        %by,
                        "stepped down: this node bootstrapped a second log in an existing group; restart it with \
                         empty storage and `Start::Join`"
                    );
                }
                Effect::Event(event)
            }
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
        Some(match event {
            Event::Lost { mark, .. } => Alarm::Warning(format!(
                "rolled back the write at log index {}, which was lost in a failover",
                mark.index
            )),
            Event::Refused { from, reason } => {
                Alarm::Warning(format!("dropped a message from node {from}: {reason}"))
            }
            Event::Restored => Alarm::Warning(
                "the storage is a backup or an older copy; this node's acknowledgements count again once it has \
                 caught up"
                    .to_owned(),
            ),
            Event::Damaged { index } => Alarm::Error(format!(
                "dropped the log up to corrupt entry {index}; nodes that need it get a full state transfer"
            )),
            Event::Corrupt { .. } => Alarm::Error(
                "a stored record is corrupt; requesting a peer's copy, check the disk".to_owned(),
            ),
            Event::Diverged { from, after } => Alarm::Error(format!(
                "not following node {from}: the logs diverge after index {} because a leader was restored from an \
                 older copy; restart the nodes of one branch with empty storage",
                after.index
            )),
            Event::Mismatch { node, field } => Alarm::Error(format!(
                "`Config::{field}` differs on node {node}; give all nodes the same value"
            )),
            _ => return None,
        })
    }

    fn kind(event: &Event) -> &'static str {
        match event {
            Event::Epoch { .. } => "new_epoch",
            Event::Leads(_) => "promoted",
            Event::Lost { .. } => "write_lost",
            Event::Damaged { .. } => "log_corrupt",
            Event::Filling => "state_transfer",
            Event::Full => "caught_up",
            Event::Replaced { .. } => "peer_replaced",
            Event::Unfollowed { .. } => "second_log",
            Event::Refused { .. } => "message_refused",
            Event::Corrupt { .. } => "record_corrupt",
            Event::Repaired { .. } => "record_repaired",
            Event::Restored => "restored",
            Event::Diverged { .. } => "diverged",
            Event::Mismatch { .. } => "config_mismatch",
        }
    }

    fn status(&self) -> Status {
        self.status()
    }

    fn health(&self, now: Time) -> Result<(), Unhealthy> {
        self.readiness(now).map_err(Unhealthy::new)
    }

    fn gauges(status: &Status, telemetry: &Telemetry) {
        telemetry.gauge("is_leader", None, status.leads.into());
        telemetry.seconds("lag_seconds", None, status.lag.time);
        for (name, value) in [
            ("epoch", status.epoch.number),
            ("last_index", status.last.index),
            ("lag_entries", status.lag.entries),
            ("lag_bytes", status.lag.bytes),
            ("unreplicated_entries", status.exposed),
        ] {
            telemetry.gauge(name, None, value as f64);
        }
    }
}
