//! Sends records to stale replicas on the bulk lane, with a rate limit.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use quorate_core::{NodeId, Time};

use crate::key::Key;
use crate::leaderless::message::{Answer, Ask, Body, CallId};
use crate::leaderless::node::Node;
use crate::leaderless::operation::Errand;
use crate::leaderless::outbox::Promise;
use crate::leaderless::record::{Record, put_proposal};
use crate::leaderless::replica::Job;

/// Records that are to be sent.
#[derive(Clone, Debug, Default)]
pub(crate) struct Sending {
    waiting: BTreeSet<(NodeId, Key)>,
    /// How many are being read.
    reading: usize,
    at: Time,
    /// Acceptances that were sent, and may have been outbid.
    offered: BTreeMap<u64, Key>,
}

impl Sending {
    pub(crate) fn wake(&self) -> Option<Time> {
        (!self.waiting.is_empty() && self.reading < READING_MAX).then_some(self.at)
    }

    pub(crate) fn is_busy(&self) -> bool {
        !self.waiting.is_empty()
    }

    pub(crate) fn len(&self) -> usize {
        self.waiting.len() + self.reading
    }

    pub(crate) fn has_room(&self) -> bool {
        self.waiting.len() < WAITING_MAX
    }

    /// Has a peer get the record of this key.
    pub(crate) fn add(&mut self, to: NodeId, key: Key) {
        self.waiting.insert((to, key));
    }

    pub(crate) fn is_busy_with(&self, peer: NodeId) -> bool {
        self.waiting.iter().any(|(to, _)| *to == peer)
    }
}

impl Node {
    pub(crate) fn wake_sending(&mut self) {
        // Timers are late: what they miss is made up for.
        while self.sending.wake().is_some_and(|at| at <= self.now + LATE) {
            let Some((to, key)) = self.sending.waiting.pop_first() else { return };
            self.sending.reading += 1;
            self.work(key, Job::Send { to });
        }
    }

    /// The record is here: it goes out once it is durable, or a dot that a crash takes back would be made again.
    pub(crate) fn send_record(
        &mut self,
        to: NodeId,
        key: &Key,
        record: Option<&Record>,
        bytes: Option<&Bytes>,
        sequence: u64,
    ) {
        self.sending.reading = self.sending.reading.saturating_sub(1);
        let (Some(record), Some(bytes), Some(config)) = (record, bytes, self.config.anti_entropy) else {
            return;
        };
        let call = CallId { boot: self.boot, operation: self.coordinator.number(), attempt: 0 };
        let ask = match record {
            // An acceptor takes it as it would take a proposer's message that comes late.
            Record::Consensus(acceptor) => {
                if self.sending.offered.len() >= OFFERED_MAX {
                    self.sending.offered.pop_first();
                }
                self.sending.offered.insert(call.operation, key.clone());
                let mut proposal = BytesMut::new();
                put_proposal(&mut proposal, &acceptor.accepted);
                Ask::Accept { proposal: proposal.freeze(), promise: None }
            }
            _ => Ask::Write { record: bytes.clone() },
        };
        let bytes = COST + key.bytes.len() + payload(&ask).map_or(0, Bytes::len);
        let pause = Duration::from_nanos(bytes as u64 * 1_000_000_000 / config.bytes_per_second);
        self.sending.at = self.sending.at.max(self.now) + pause;
        let body = Body::Request { call, key: key.clone(), manner: record.manner(), ask };
        let sequence = sequence.max(self.fence);
        self.promise(sequence, Promise::Send { to, epoch: self.epoch, body: Box::new(body) });
    }

    /// An acceptor has promised more than what it lacks: only a new ballot can bring that to it.
    pub(crate) fn offer_answered(&mut self, number: u64, answer: &Answer) {
        let Some(key) = self.sending.offered.remove(&number) else { return };
        if let Answer::Outbid(ballot) = answer {
            if self.ordinals.observe(*ballot) {
                self.run_errand(key, Errand::Settle);
            }
        }
    }
}

fn payload(ask: &Ask) -> Option<&Bytes> {
    match ask {
        Ask::Write { record } => Some(record),
        Ask::Accept { proposal, .. } => Some(proposal),
        _ => None,
    }
}

/// How many records may wait to be sent.
const WAITING_MAX: usize = 1 << 10;
/// How many may be read at once.
const READING_MAX: usize = 16;
/// How many acceptances are remembered until they are answered.
const OFFERED_MAX: usize = 1024;
/// What a record counts beside its bytes.
const COST: usize = 100;
/// How far ahead of its time a record may go out.
const LATE: Duration = Duration::from_millis(5);
