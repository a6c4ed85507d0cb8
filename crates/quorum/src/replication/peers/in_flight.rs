//! Keeps large messages from being repeated while a slow link still carries them.
//!
//! A ping follows each large message on its lane. Until the echo arrives, a repeat is replaced by another
//! ping.

use std::collections::VecDeque;
use std::hash::{Hash, Hasher};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{Fingerprint, Time};
use quorate_storage::io::Urgency;

use crate::types::message::{Answer, Ask, Body};
use crate::types::wire::carried;

/// Identifies a large message and its repeats.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) struct Transfer {
    id: u64,
    urgency: Urgency,
}

/// The large messages in flight to one peer, with their sequence numbers and send times.
#[derive(Clone, Debug, Default)]
pub(super) struct InFlight {
    transfers: VecDeque<(Transfer, u64, Time)>,
    sequence: u64,
}

impl Transfer {
    /// Returns `None` for a message that is cheaper to repeat than to track.
    pub(crate) fn of(body: &Body, urgency: Urgency) -> Option<Self> {
        let large = |bytes: &Bytes| bytes.len() >= LARGE_BYTES;
        let mut hasher = Fingerprint::default();
        match body {
            Body::Request {
                call,
                ask:
                    Ask::Write { record: bytes }
                    | Ask::Hint { record: bytes, .. }
                    | Ask::Accept { proposal: bytes, .. }
                    | Ask::Mint { value: Some(bytes), .. },
                ..
            }
            | Body::Reply { call, answer: Answer::Record(Some(bytes)) | Answer::Promised(Some(bytes)) }
                if large(bytes) =>
            {
                call.hash(&mut hasher);
            }
            // A carried body has no call ID, and its record begins with the fields that identify it.
            _ => carried::record(body).filter(large)?[..HEAD_BYTES].hash(&mut hasher),
        }
        Some(Self { id: hasher.finish(), urgency })
    }
}

impl InFlight {
    /// Records a message that is about to be sent. Returns `false` if it is already in flight.
    pub(super) fn add(&mut self, transfer: Transfer, now: Time) -> bool {
        while self.transfers.front().is_some_and(|(.., sent)| now.since(*sent) > AGE_MAX) {
            self.transfers.pop_front();
        }
        if self.transfers.iter().any(|(known, ..)| *known == transfer) {
            return false;
        }
        if self.transfers.len() >= TRANSFERS_MAX {
            self.transfers.pop_front();
        }
        self.sequence += 1;
        self.transfers.push_back((transfer, self.sequence, now));
        true
    }

    /// The sequence number of the last message in flight on a lane.
    pub(super) fn last(&self, urgency: Urgency) -> Option<u64> {
        self.transfers
            .iter()
            .rfind(|(transfer, ..)| transfer.urgency == urgency)
            .map(|(_, sequence, _)| *sequence)
    }

    /// The messages on a lane up to this sequence number have arrived or are lost.
    pub(super) fn arrived(&mut self, last: u64, urgency: Urgency) {
        self.transfers.retain(|(transfer, sequence, _)| transfer.urgency != urgency || *sequence > last);
    }
}

const LARGE_BYTES: usize = 16 << 10;
/// Enough for a page's transfer ID and first key.
const HEAD_BYTES: usize = quorate_storage::Key::BYTES_MAX + 32;
/// Messages beyond these limits are no longer tracked, and may be repeated.
const TRANSFERS_MAX: usize = 256;
const AGE_MAX: Duration = Duration::from_secs(60);
