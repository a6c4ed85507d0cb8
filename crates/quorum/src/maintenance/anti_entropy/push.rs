//! Sends records to stale replicas on the bulk lane, with a rate limit.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_core::{NodeId, Time};
use quorate_storage::Key;

use crate::replication::context::Ctx;
use crate::types::message::{Answer, Ask, Body, Reply};
use crate::types::record::{Record, put_proposal};

/// The records to send, which the replica reads a few at a time.
#[derive(Clone, Debug, Default)]
pub(crate) struct PushQueue {
    /// The recipients and keys of the records that were not read yet.
    waiting: BTreeSet<(NodeId, Key)>,
    /// The number of records that the replica is reading.
    reading: usize,
    /// When the rate limit allows the next record.
    send_at: Time,
    /// Paxos proposals that were sent and may be rejected, by request number.
    proposals: BTreeMap<u64, Key>,
}

impl PushQueue {
    pub(crate) fn len(&self) -> usize {
        self.waiting.len() + self.reading
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        (self.is_busy() && self.reading < READING_MAX).then_some(self.send_at)
    }

    pub(super) fn is_busy(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(super) fn is_busy_with(&self, peer: NodeId) -> bool {
        self.waiting.iter().any(|(to, _)| *to == peer)
    }

    pub(super) fn has_room(&self) -> bool {
        self.waiting.len() < WAITING_MAX
    }

    pub(super) fn add(&mut self, to: NodeId, key: Key) {
        self.waiting.insert((to, key));
    }

    /// The next record to read and pass to [`send`](Self::send).
    pub(crate) fn next(&mut self, now: Time) -> Option<(NodeId, Key)> {
        if self.deadline()? > now + TIMER_SLACK {
            return None;
        }
        self.reading += 1;
        self.waiting.pop_first()
    }

    /// Sends a record once its batch is durable. Otherwise a crash could make this node reuse a dot that the
    /// peer has.
    pub(crate) fn send(
        &mut self,
        cx: &mut Ctx,
        to: NodeId,
        key: &Key,
        record: Option<(&Record, &Bytes)>,
        batch: u64,
    ) {
        self.reading = self.reading.saturating_sub(1);
        let (Some((record, bytes)), Some(config)) = (record, cx.config.anti_entropy) else { return };
        let call = cx.new_call();
        let (length, ask) = match record {
            // The acceptor treats it like a delayed message from the proposer.
            Record::Consensus(acceptor) => {
                if self.proposals.len() >= PROPOSALS_MAX {
                    self.proposals.pop_first();
                }
                self.proposals.insert(call.operation, key.clone());
                let mut proposal = BytesMut::new();
                put_proposal(&mut proposal, &acceptor.accepted);
                (proposal.len(), Ask::Accept { proposal: proposal.freeze(), promise: None })
            }
            _ => (bytes.len(), Ask::Write { record: bytes.clone() }),
        };
        let cost = (OVERHEAD_BYTES + key.bytes.len() + length) as u64;
        let pause = Duration::from_nanos(cost * 1_000_000_000 / config.bytes_per_second);
        self.send_at = self.send_at.max(cx.now) + pause;
        cx.send_when_durable(
            batch,
            to,
            Body::Request { call, key: key.clone(), manner: record.manner(), ask },
        );
    }

    /// Returns the key if the acceptor has promised a higher ballot. Only a new ballot can update it then.
    pub(crate) fn answered(&mut self, cx: &mut Ctx, reply: Reply, answer: &Answer) -> Option<Key> {
        let key = self.proposals.remove(&reply.call.operation)?;
        matches!(answer, Answer::Outbid(ballot) if cx.ordinals.observe(*ballot)).then_some(key)
    }
}

const WAITING_MAX: usize = 1 << 10;
const READING_MAX: usize = 16;
const PROPOSALS_MAX: usize = 1024;
/// What a record costs in the rate limit, in addition to its key and payload.
const OVERHEAD_BYTES: usize = 100;
/// How early a record may be sent, to make up for late timers.
const TIMER_SLACK: Duration = Duration::from_millis(5);
