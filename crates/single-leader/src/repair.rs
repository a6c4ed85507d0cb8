//! Replaces a corrupt record with a peer's copy, while the node keeps serving other keys.
//!
//! The copy is from some index at or after the detection. It is current once the local log has reached that
//! index, unless an entry has changed the key since the detection. Such an entry repairs the record itself.
//!
//! A corrupt key stays marked in [`CORRUPT`] until it is repaired. Periodic passes over the marks refill a
//! bounded queue.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use quorate_core::{NodeId, Time};
use quorate_storage::internal::keys::after;
use quorate_storage::internal::outbox::{Read, next_page};
use quorate_storage::io::ReadId;
use quorate_storage::{Key, Scanned, Write};

use super::context::Ctx;
use super::followers::Followers;
use super::format::{CORRUPT, is_intact, read_with_checksums, record_writes};
use super::io::Event;
use super::message::{Fetched, Payload, Wanted};
use super::outbox::Purpose;

#[derive(Clone, Debug, Default)]
pub(crate) struct Repairs {
    /// Corrupt keys, with the last log index at their detection.
    keys: BTreeMap<Bytes, u64>,
    attempt: Option<Attempt>,
    /// Where the next attempt looks for a key, so that the keys take turns.
    next_key: Bytes,
    /// The corrupt key that a client read last. It gets every second attempt.
    wanted: Option<Bytes>,
    /// The corrupt key that a follower asked for last. It gets those attempts that `wanted` leaves.
    requested: Option<Bytes>,
    is_turn_of_wanted: bool,
    /// Selects the peer to ask. It advances when a peer does not answer.
    source: usize,
    succeeded: u64,
    pass: Pass,
    /// The read of the attempt's key, whose mark may be obsolete. A write of the key cancels it.
    recheck: Option<(ReadId, Bytes)>,
}

/// The scan of the marks.
#[derive(Clone, Debug, Default)]
struct Pass {
    /// Where the pass continues; `None` between passes.
    cursor: Option<Bytes>,
    read: Option<ReadId>,
    /// Whether no mark was found or written since the last pass began.
    is_clean: bool,
    next_at: Time,
}

/// The repair in progress.
#[derive(Clone, Debug)]
struct Attempt {
    key: Bytes,
    since: u64,
    call: u64,
    tries: u32,
    resend_at: Time,
    /// The peers whose own record is corrupt.
    lacking: BTreeSet<NodeId>,
    /// The peer's record and the index that it is from.
    copy: Option<(u64, Option<Bytes>)>,
}

impl Repairs {
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.attempt.as_ref().map(|attempt| attempt.resend_at).or_else(|| self.pass.deadline())
    }

    /// How many repairs have succeeded.
    pub(crate) fn succeeded(&self) -> u64 {
        self.succeeded
    }

    /// Takes the reply to a repair request.
    pub(crate) fn on_fetched(&mut self, from: NodeId, page: &Fetched) {
        let Fetched { call, through, .. } = *page;
        if let Some(attempt) = self.attempt.as_mut().filter(|attempt| attempt.call == call) {
            if !page.corrupt.is_empty() && attempt.lacking.insert(from) {
                attempt.tries = 0;
                attempt.resend_at = Time::ZERO;
            }
        }
        if let (Some(attempt), [(key, record)]) = (&mut self.attempt, &page.records[..]) {
            if attempt.call == call && attempt.key == key && through >= attempt.since {
                attempt.copy = Some((through, record.as_deref().map(Bytes::copy_from_slice)));
            }
        }
    }

    pub(crate) fn overwritten(&mut self, cx: &mut Ctx, key: &Bytes) {
        self.recheck.take_if(|(_, read)| read == key);
        if self.keys.remove(key).is_some() {
            cx.out.remove(CORRUPT, key.clone());
        }
    }

    /// Reports a corrupt record that a client has read, and repairs it ahead of the others.
    pub(crate) fn report_wanted(&mut self, cx: &mut Ctx, key: Bytes) {
        self.wanted = Some(key.clone());
        self.report(cx, key);
    }

    /// Reports a corrupt record that a follower has asked for. A client of that follower may be waiting for
    /// it.
    pub(crate) fn report_requested(&mut self, cx: &mut Ctx, key: Bytes) {
        self.requested = Some(key.clone());
        self.report(cx, key);
    }

    /// Reports a corrupt record and schedules its repair.
    fn report(&mut self, cx: &mut Ctx, key: Bytes) {
        self.mark(cx, key.clone());
        if self.keys.len() < KEYS_MAX {
            self.keys.entry(key).or_insert(cx.log.last().index);
        }
    }

    /// Reports a corrupt record and leaves its repair to the next pass.
    pub(crate) fn mark(&mut self, cx: &mut Ctx, key: Bytes) {
        if !self.keys.contains_key(&key) {
            cx.out.write(Write::Record { key: Key::new(CORRUPT, key.clone()), record: Some(Bytes::new()) });
            self.pass.is_clean = false;
        }
        cx.event(Event::Corrupt { key });
    }

    /// Queues as many marked keys as fit.
    pub(crate) fn marks_read(&mut self, cx: &Ctx, id: ReadId, page: &Scanned) {
        if self.pass.read.take_if(|read| *read == id).is_none() {
            return;
        }
        self.pass.cursor = next_page(page);
        for (key, _) in &page.records {
            self.pass.is_clean = false;
            self.pass.next_at = cx.now + 2 * cx.config.backoff(3);
            if self.keys.len() >= KEYS_MAX {
                return self.pass.cursor = Some(key.clone());
            }
            self.keys.entry(key.clone()).or_insert(cx.log.last().index);
        }
    }

    /// Ends the repair of a key that is intact.
    pub(crate) fn rechecked(&mut self, cx: &mut Ctx, id: ReadId, stored: &[Option<Bytes>]) {
        let Some((_, key)) = self.recheck.take_if(|(read, _)| *read == id) else { return };
        if matches!(stored, [record, checksum] if is_intact(&key, record.as_ref(), checksum.as_ref())) {
            self.overwritten(cx, &key);
        }
    }

    /// `is_matched` tells whether a follower's log is known to be a prefix of its leader's.
    pub(crate) fn advance(&mut self, cx: &mut Ctx, followers: &Followers, is_matched: bool) {
        if !cx.is_caught_up() {
            return *self = Self::default();
        }
        while let Some(mut attempt) = self.attempt.take().or_else(|| self.next_attempt(cx)) {
            if self.keys.get(&attempt.key) != Some(&attempt.since) {
                continue;
            }
            let is_due = cx.now >= attempt.resend_at;
            if let Some((_, record)) = attempt.copy.take_if(|(through, _)| *through <= cx.log.last().index) {
                self.overwritten(cx, &attempt.key);
                self.succeeded += 1;
                cx.out.extend(record_writes(attempt.key.clone(), record));
                cx.event(Event::Repaired { key: attempt.key });
            } else if is_due && !attempt.request_copy(cx, followers, is_matched, &mut self.source) {
                // The next pass finds it again.
                self.keys.remove(&attempt.key);
                cx.event(Event::Corrupt { key: attempt.key });
            } else {
                if is_due {
                    self.recheck(cx, &attempt.key);
                }
                self.attempt = Some(attempt);
                break;
            }
        }
        if self.keys.len() <= KEYS_MAX / 2 {
            self.pass.advance(cx);
        }
    }

    fn recheck(&mut self, cx: &mut Ctx, key: &Bytes) {
        let read = read_with_checksums(std::slice::from_ref(key));
        self.recheck = Some((cx.read(Purpose::Recheck, read, usize::MAX), key.clone()));
    }

    fn next_attempt(&mut self, cx: &mut Ctx) -> Option<Attempt> {
        let next = self.keys.range(self.next_key.clone()..).chain(&self.keys).next()?;
        self.is_turn_of_wanted = !self.is_turn_of_wanted;
        let wanted = [&mut self.wanted, &mut self.requested]
            .into_iter()
            .find_map(|key| self.keys.get_key_value(&key.take_if(|_| self.is_turn_of_wanted)?));
        if wanted.is_none() {
            self.next_key = after(next.0);
        }
        let (key, since) = wanted.unwrap_or(next);
        let key = key.clone();
        let since = *since;
        let call = cx.next_fetch_id();
        Some(Attempt { key, since, call, tries: 0, resend_at: cx.now, lacking: BTreeSet::new(), copy: None })
    }
}

impl Pass {
    /// When the pause after a pass that found marks ends.
    fn deadline(&self) -> Option<Time> {
        (self.read.is_none() && !self.is_clean && self.next_at > Time::ZERO).then_some(self.next_at)
    }

    /// Reads the next page of marks, if it is due.
    fn advance(&mut self, cx: &mut Ctx) {
        if self.read.is_none() && self.cursor.is_none() && !self.is_clean && cx.now >= self.next_at {
            self.cursor = Some(Bytes::new());
            self.is_clean = true;
        }
        if let Some(from) = self.cursor.take() {
            self.read = Some(cx.read(Purpose::Repair, Read::Scan(CORRUPT, from), PAGE_BYTES));
        }
    }
}

impl Attempt {
    /// Asks, in turn, the peers whose log is known to agree with this one. Returns `false` to give up.
    fn request_copy(
        &mut self,
        cx: &mut Ctx,
        followers: &Followers,
        is_matched: bool,
        turn: &mut usize,
    ) -> bool {
        let mut sources: Vec<NodeId> = if cx.is_leader() {
            followers.matched().filter(|(_, matched)| *matched >= self.since).map(|(node, _)| node).collect()
        } else {
            cx.upstream().filter(|_| is_matched).into_iter().collect()
        };
        sources.retain(|node| !self.lacking.contains(node));
        // A peer that is down must not delay each of many keys for long.
        let tries_max = if self.lacking.is_empty() { TRIES_MAX } else { 2 * sources.len() as u32 };
        if self.tries >= tries_max {
            return false;
        }
        *turn += usize::from(self.tries > 0);
        if let Some(to) = sources.get(*turn % sources.len().max(1)).filter(|_| cx.is_epoch_durable) {
            cx.send(*to, Payload::Fetch { call: self.call, wanted: Wanted::Keys(vec![self.key.clone()]) });
        }
        self.resend_at = cx.now + cx.config.backoff(self.tries);
        self.tries += 1;
        true
    }
}

/// How many corrupt keys are queued. The others wait for a pass.
const KEYS_MAX: usize = 1024;
const TRIES_MAX: u32 = 6;
const PAGE_BYTES: usize = 16 << 10;
