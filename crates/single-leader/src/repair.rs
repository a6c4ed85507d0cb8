//! Replaces a corrupt record with a peer's copy, while the node keeps serving other keys.
//!
//! The copy is from some index at or after the detection. It is current once the local log has reached that index,
//! unless an entry has changed the key since the detection. Such an entry repairs the record itself.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::{NodeId, Time};
use quorate_storage::io::Urgency;

use super::io::Event;
use super::message::{Body, Wanted};
use super::node::{Node, Role};

#[derive(Clone, Debug, Default)]
pub(crate) struct Repairs {
    /// Corrupt keys, with the last log index at their detection.
    pub(crate) keys: BTreeMap<Bytes, u64>,
    attempt: Option<Attempt>,
}

/// The repair in progress.
#[derive(Clone, Debug)]
struct Attempt {
    key: Bytes,
    since: u64,
    call: u64,
    tries: u32,
    resend_at: Time,
    /// The peer's record and the index that it is from.
    copy: Option<(u64, Option<Bytes>)>,
}

impl Repairs {
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.attempt.as_ref().map(|attempt| attempt.resend_at)
    }

    /// Takes the reply to a repair request.
    pub(crate) fn fetched(&mut self, call: u64, through: u64, records: &[(Bytes, Option<Bytes>)]) {
        if let (Some(attempt), [(key, record)]) = (&mut self.attempt, records) {
            if attempt.call == call && attempt.key == key && through >= attempt.since {
                attempt.copy = Some((through, record.as_deref().map(Bytes::copy_from_slice)));
            }
        }
    }
}

impl Node {
    /// Reports a corrupt record and schedules its repair.
    pub(crate) fn corrupt(&mut self, key: Bytes) {
        if self.repairs.keys.len() < KEYS_MAX {
            self.repairs.keys.entry(key.clone()).or_insert(self.log.last().index);
        }
        self.event(Event::Corrupt { key });
    }

    pub(crate) fn repair(&mut self) {
        if !self.is_full() {
            self.repairs = Repairs::default();
        }
        while let Some(mut attempt) = self.repairs.attempt.take().or_else(|| self.next_attempt()) {
            if self.repairs.keys.get(&attempt.key) != Some(&attempt.since) {
                continue;
            }
            let is_due = self.now >= attempt.resend_at;
            if let Some((_, record)) = attempt.copy.take_if(|(through, _)| *through <= self.last().index) {
                self.write_record(attempt.key.clone(), record);
                self.event(Event::Repaired { key: attempt.key });
            } else if is_due && attempt.tries == TRIES_MAX {
                // The next access finds it again.
                self.repairs.keys.remove(&attempt.key);
            } else {
                if is_due {
                    self.request_copy(&mut attempt);
                }
                self.repairs.attempt = Some(attempt);
                return;
            }
        }
    }

    fn next_attempt(&mut self) -> Option<Attempt> {
        let (key, since) = self.repairs.keys.first_key_value()?;
        self.pulling.fetches += 1;
        let (key, since, call) = (key.clone(), *since, self.pulling.fetches);
        Some(Attempt { key, since, call, tries: 0, resend_at: self.now, copy: None })
    }

    /// Asks, in turn, the peers whose log is known to agree with this one.
    fn request_copy(&mut self, attempt: &mut Attempt) {
        let sources: Vec<NodeId> = if self.role == Role::Leader {
            let current = self.peers.iter().filter(|(_, peer)| peer.is_full && peer.matched >= attempt.since);
            current.map(|(node, _)| *node).collect()
        } else {
            self.upstream().filter(|_| self.pulling.is_matched()).into_iter().collect()
        };
        if let Some(to) = sources.iter().cycle().nth(attempt.tries as usize).filter(|_| self.speaks) {
            let wanted = Wanted::Keys(vec![attempt.key.clone()]);
            self.send(*to, Body::Fetch { call: attempt.call, wanted }, Urgency::Normal);
        }
        attempt.resend_at = self.now + self.config.backoff(attempt.tries);
        attempt.tries += 1;
    }
}

/// How many corrupt keys wait for repair. Others are found again on their next access.
const KEYS_MAX: usize = 1024;
const TRIES_MAX: u32 = 6;
