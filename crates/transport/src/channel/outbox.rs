//! The send queue of one peer and lane.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use tokio::time::Instant;

use super::Config;
use super::frame::{Fragment, Head, Kind};
use crate::{Body, Lane};

#[derive(Default)]
pub(super) struct Outbox {
    /// Keyed by a rising ticket, so that a cancelled packet can be removed.
    packets: BTreeMap<u64, Packet>,
    /// Cancellations follow their request on its lane, but overtake the queue. That also bounds their number.
    cancels: VecDeque<u64>,
    current: Option<Unsent>,
    /// The messages and requests of this node, which `has_room` limits.
    own: Load,
    responses: Load,
}

pub(super) struct Packet {
    pub(super) head: Head,
    pub(super) expires: Option<Instant>,
    pub(super) body: Body,
}

/// What remains of the packet in transmission.
struct Unsent {
    /// `None` once the first fragment is sent.
    head: Option<Head>,
    rest: Bytes,
}

#[derive(Default)]
struct Load {
    count: usize,
    bytes: usize,
}

impl Outbox {
    /// Whether a message or request of `len` bytes fits.
    pub(super) fn has_room(&self, len: usize, config: &Config) -> bool {
        let Load { count, bytes } = self.own;
        count == 0 || (count < config.queue_messages && bytes.saturating_add(len) <= config.queue_bytes)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.current.is_none() && self.cancels.is_empty() && self.packets.is_empty()
    }

    pub(super) fn response_bytes(&self) -> usize {
        self.responses.bytes
    }

    pub(super) fn push(&mut self, ticket: u64, packet: Packet) {
        let load = self.load(&packet);
        load.count += 1;
        load.bytes += packet.body.len();
        self.packets.insert(ticket, packet);
    }

    pub(super) fn push_cancel(&mut self, call: u64) {
        self.cancels.push_back(call);
    }

    pub(super) fn remove(&mut self, ticket: u64) -> Option<Packet> {
        let packet = self.packets.remove(&ticket)?;
        let load = self.load(&packet);
        load.count -= 1;
        load.bytes -= packet.body.len();
        Some(packet)
    }

    /// Takes the next fragment of at most `len_max` bytes. Skips expired packets, and those that `start`
    /// refuses.
    pub(super) fn next(
        &mut self,
        lane: Lane,
        len_max: usize,
        mut start: impl FnMut(&Packet) -> bool,
    ) -> Option<Fragment> {
        while self.current.is_none() {
            if let Some(call) = self.cancels.pop_front() {
                self.current =
                    Some(Unsent { head: Some(Head::of_call(Kind::Cancel, call)), rest: Bytes::new() });
                break;
            }
            let packet = self.remove(*self.packets.first_key_value()?.0)?;
            let deadline = packet.expires.map(|expires| expires.saturating_duration_since(Instant::now()));
            if deadline != Some(Duration::ZERO) && start(&packet) {
                let head = Head { deadline, ..packet.head };
                self.current = Some(Unsent { head: Some(head), rest: packet.body.into_bytes() });
            }
        }
        let Unsent { head, mut rest } = self.current.take()?;
        let payload = rest.split_to(len_max.min(rest.len()));
        let is_last = rest.is_empty();
        if !is_last {
            self.current = Some(Unsent { head: None, rest });
        }
        Some(Fragment { lane, head, is_last, payload })
    }

    fn load(&mut self, packet: &Packet) -> &mut Load {
        if matches!(packet.head.kind, Kind::Message | Kind::Request) {
            &mut self.own
        } else {
            &mut self.responses
        }
    }
}

/// When a deadline that starts now expires.
pub(super) fn expiry(deadline: Option<Duration>) -> Option<Instant> {
    Instant::now().checked_add(deadline?)
}
