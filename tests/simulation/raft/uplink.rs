use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::{NodeId, Time};
use quorate_raft::engine::Envelope;
use quorate_raft::wire::Payload;

/// A host's outgoing links, each with limited bandwidth and a bounded queue.
#[derive(Default)]
pub(super) struct Uplink {
    busy_until: BTreeMap<NodeId, Time>,
}

impl Uplink {
    /// How long the message takes to leave, or `None` if the queue is full. Control messages skip the queue.
    pub(super) fn delay(
        &mut self,
        to: NodeId,
        envelope: &Envelope,
        rate: u32,
        now: Time,
    ) -> Option<Duration> {
        let payload = envelope.message().map(|message| &message.payload);
        if !matches!(
            payload,
            Some(Payload::Append { .. } | Payload::Snapshot { .. } | Payload::Forward { .. })
        ) {
            return Some(Duration::ZERO);
        }
        let busy_until = self.busy_until.entry(to).or_insert(now);
        if busy_until.since(now) > Duration::from_millis(500) {
            return None;
        }
        let (head, payloads) = envelope.encode_parts();
        let bytes = head.len() + payloads.iter().map(|payload| payload.len()).sum::<usize>();
        *busy_until = now.max(*busy_until) + Duration::from_secs(bytes as u64) / rate;
        Some(busy_until.since(now))
    }
}
