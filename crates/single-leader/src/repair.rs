//! Replaces a corrupt record with a peer's copy, while the node keeps serving other keys.
//!
//! The copy is from some index at or after the detection. It is current once the local log has reached that index,
//! unless an entry has changed the key since the detection. Such an entry repairs the record itself.

use std::collections::BTreeMap;

use bytes::Bytes;
use quorate_core::{NodeId, Time};

use super::context::Ctx;
use super::envelope::{Fetched, Payload};
use super::followers::Followers;
use super::format::record_writes;
use super::io::Event;
use super::message::Wanted;

#[derive(Clone, Debug, Default)]
pub(crate) struct Repairs {
    /// Corrupt keys, with the last log index at their detection.
    keys: BTreeMap<Bytes, u64>,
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
    pub(crate) fn on_fetched(&mut self, page: &Fetched) {
        let Fetched { call, through, .. } = *page;
        if let (Some(attempt), [(key, record)]) = (&mut self.attempt, &page.records[..]) {
            if attempt.call == call && attempt.key == key && through >= attempt.since {
                attempt.copy = Some((through, record.as_deref().map(Bytes::copy_from_slice)));
            }
        }
    }

    pub(crate) fn overwritten(&mut self, key: &Bytes) {
        self.keys.remove(key);
    }

    /// Reports a corrupt record and schedules its repair.
    pub(crate) fn report(&mut self, cx: &mut Ctx, key: Bytes) {
        if self.keys.len() < KEYS_MAX {
            self.keys.entry(key.clone()).or_insert(cx.log.last().index);
        }
        cx.event(Event::Corrupt { key });
    }

    /// `is_matched` tells whether a follower's log is known to be a prefix of its leader's.
    pub(crate) fn advance(&mut self, cx: &mut Ctx, followers: &Followers, is_matched: bool) {
        if !cx.is_caught_up() {
            *self = Self::default();
        }
        while let Some(mut attempt) = self.attempt.take().or_else(|| self.next_attempt(cx)) {
            if self.keys.get(&attempt.key) != Some(&attempt.since) {
                continue;
            }
            let is_due = cx.now >= attempt.resend_at;
            if let Some((_, record)) = attempt.copy.take_if(|(through, _)| *through <= cx.log.last().index) {
                self.overwritten(&attempt.key);
                cx.out.extend(record_writes(attempt.key.clone(), record));
                cx.event(Event::Repaired { key: attempt.key });
            } else if is_due && attempt.tries == TRIES_MAX {
                // The next access finds it again.
                self.keys.remove(&attempt.key);
            } else {
                if is_due {
                    attempt.request_copy(cx, followers, is_matched);
                }
                self.attempt = Some(attempt);
                return;
            }
        }
    }

    fn next_attempt(&self, cx: &mut Ctx) -> Option<Attempt> {
        let (key, since) = self.keys.first_key_value()?;
        let (key, since, call) = (key.clone(), *since, cx.next_fetch_id());
        Some(Attempt { key, since, call, tries: 0, resend_at: cx.now, copy: None })
    }
}

impl Attempt {
    /// Asks, in turn, the peers whose log is known to agree with this one.
    fn request_copy(&mut self, cx: &mut Ctx, followers: &Followers, is_matched: bool) {
        let sources: Vec<NodeId> = if cx.is_leader() {
            followers.matched().filter(|(_, matched)| *matched >= self.since).map(|(node, _)| node).collect()
        } else {
            cx.upstream().filter(|_| is_matched).into_iter().collect()
        };
        if let Some(to) = sources.iter().cycle().nth(self.tries as usize).filter(|_| cx.is_epoch_durable) {
            cx.send(*to, Payload::Fetch { call: self.call, wanted: Wanted::Keys(vec![self.key.clone()]) });
        }
        self.resend_at = cx.now + cx.config.backoff(self.tries);
        self.tries += 1;
    }
}

/// How many corrupt keys wait for repair. Others are found again on their next access.
const KEYS_MAX: usize = 1024;
const TRIES_MAX: u32 = 6;
