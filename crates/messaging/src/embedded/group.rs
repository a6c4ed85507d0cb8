use std::collections::BTreeMap;

use bytes::Bytes;

use super::dead_letters::DeadLetters;
use super::format::{Dead, Entry, decode, decode_message};
use super::journal::Journal;
use super::millis;
use super::pending::{Pending, Slot};
use super::store::{Reader, Store, read_one};
use crate::broker::{Lease, Settlement};
use crate::error::{Error, Result};
use crate::subject::matches;
use crate::{DeadLetter, GroupConfig, Order, Stats};

/// A consumer group. It keeps only counters for the messages that it has not read yet.
pub(super) struct GroupState {
    pub(super) stream: u64,
    pub(super) config: GroupConfig,
    pub(super) dead: DeadLetters,
    /// The sequence number at which the group was created.
    pub(super) first: u64,
    /// The size of the unread and pending messages.
    pub(super) bytes: u64,
    /// The latest time in the journal when it was loaded.
    pub(super) saved_at: u64,
    topic_stream: u64,
    /// The sequence number of the next message to read.
    cursor: u64,
    reader: Reader,
    pending: Pending,
    /// Pending messages from the journal, until the recovery scan finds them.
    saved: BTreeMap<u64, (u32, u64)>,
    journal: Journal,
    unread: u64,
    dropped: u64,
}

/// One delivery of a message.
#[derive(Clone, Copy)]
pub(super) struct Receipt {
    sequence: u64,
    token: Option<u64>,
}

impl Receipt {
    pub(super) fn of(lease: &Lease) -> Self {
        Self {
            sequence: lease.message.sequence,
            token: lease.receipt[..].try_into().ok().map(u64::from_le_bytes),
        }
    }
}

impl GroupState {
    /// Loads a new or stored group. The caller then shows it the retained messages and calls `finish_loading`.
    pub(super) fn load(
        store: &dyn Store,
        stream: u64,
        topic_stream: u64,
        config: GroupConfig,
        first: u64,
    ) -> Result<Self> {
        let (journal, mut saved) = Journal::load(store, stream)?;
        // A crash can keep a dead letter and lose the journal record that follows it.
        let dead = DeadLetters::load(store, stream + 1, |sequence| _ = saved.pending.remove(&sequence))?;
        Ok(Self {
            stream,
            config,
            dead,
            first,
            cursor: saved.cursor.max(first).max(store.range(topic_stream).start),
            bytes: 0,
            saved_at: saved.time,
            topic_stream,
            reader: Reader::new(topic_stream),
            pending: Pending::default(),
            saved: saved.pending,
            journal,
            unread: 0,
            dropped: saved.dropped,
        })
    }

    pub(super) fn finish_loading(&mut self) {
        self.saved.clear();
        self.pending.changed.clear();
    }

    /// Accounts for a message that was appended or recovered.
    pub(super) fn observe(&mut self, sequence: u64, entry: &Entry) {
        if sequence >= self.cursor && self.selects(entry) {
            self.unread += 1;
            self.bytes += entry.size;
        } else if let Some((attempts, due)) = self.saved.remove(&sequence) {
            self.bytes += entry.size;
            if self.pending.insert(sequence, self.slot(entry)) {
                self.pending.schedule(sequence, attempts, None, due);
            }
        }
    }

    pub(super) fn needs(&self, sequence: u64, entry: &Entry) -> bool {
        if sequence >= self.cursor {
            self.selects(entry)
        } else {
            self.pending.slots().contains_key(&sequence)
        }
    }

    /// Accounts for the removal of the topic's oldest message.
    pub(super) fn evict(&mut self, sequence: u64, entry: &Entry) {
        if self.needs(sequence, entry) {
            self.dropped += 1;
            self.bytes -= entry.size;
            if self.pending.remove(sequence).is_none() {
                self.unread -= 1;
            }
        }
        self.cursor = self.cursor.max(sequence + 1);
    }

    /// Leases up to `max` messages under one fencing token.
    pub(super) fn lease(
        &mut self,
        store: &dyn Store,
        max: usize,
        token: u64,
        now: u64,
    ) -> Result<Vec<Lease>> {
        let (mut leases, mut bytes) = (Vec::new(), 0);
        let (timeout, mut receipt) = (self.config.visibility_timeout, None);
        while leases.len() < max && bytes < BATCH_BYTES_MAX {
            let Some((sequence, attempts, record)) = self.next(store)? else { break };
            let attempt = attempts.saturating_add(1);
            self.pending.schedule(sequence, attempt, Some(token), now + millis(timeout));
            bytes += record.len();
            let receipt = receipt.get_or_insert_with(|| Bytes::copy_from_slice(&token.to_le_bytes()));
            leases.push(Lease::new(decode_message(&record, sequence, attempt)?, timeout, receipt.clone()));
        }
        Ok(leases)
    }

    /// Returns `false` if the dead-letter queue has no room for a rejected message.
    pub(super) fn settle(
        &mut self,
        store: &mut dyn Store,
        receipt: Receipt,
        settlement: &Settlement,
        now: u64,
    ) -> Result<bool> {
        let Receipt { sequence, token } = receipt;
        let slot = self.pending.slots().get(&sequence).filter(|slot| token.is_some() && slot.token == token);
        let attempts = slot.ok_or(Error::LeaseLost { sequence })?.attempts;
        match settlement {
            Settlement::Ack => self.finish(sequence),
            Settlement::Nack { reason, .. } if attempts >= self.config.deliveries_max => {
                self.give_up(store, sequence, attempts, reason, now)?;
            }
            Settlement::Nack { delay, .. } => {
                let delay = self.config.retry_delay(*delay, sequence, attempts);
                self.pending.schedule(sequence, attempts, None, now + millis(delay));
            }
            Settlement::Release => self.pending.schedule(sequence, attempts - 1, None, now),
            Settlement::Extend => {
                self.pending.schedule(
                    sequence,
                    attempts,
                    token,
                    now + millis(self.config.visibility_timeout),
                );
            }
            Settlement::DeadLetter(reason) => return self.dead_letter(store, sequence, attempts, reason),
        }
        Ok(true)
    }

    /// Ends the leases and delays that are due. It stops early if it has filled the store's batch.
    pub(super) fn tick(&mut self, store: &mut dyn Store, now: u64) -> Result<()> {
        let was_full = store.is_batch_full();
        while let Some((sequence, attempts)) = self.pending.wake(now) {
            if attempts >= self.config.deliveries_max {
                self.give_up(store, sequence, attempts, DeadLetter::EXHAUSTED, now)?;
                if store.is_batch_full() && !was_full {
                    break;
                }
            }
        }
        Ok(())
    }

    pub(super) fn next_timer(&self) -> Option<u64> {
        self.pending.next_timer()
    }

    pub(super) fn save(&mut self, store: &mut dyn Store, now: u64) -> Result<()> {
        self.journal.write(store, &mut self.pending, self.cursor, self.dropped, now)
    }

    pub(super) fn defer_saving(&mut self) {
        self.journal.defer(&mut self.pending);
    }

    pub(super) fn lag(&self) -> u64 {
        self.unread + self.pending.slots().len() as u64
    }

    pub(super) fn stats(&self, rejected: u64) -> Stats {
        let in_flight = self.pending.slots().values().filter(|slot| slot.attempts > 0).count() as u64;
        Stats { lag: self.lag(), in_flight, dead_letters: self.dead.len(), dropped: self.dropped, rejected }
    }

    /// The next message to deliver, with its past attempts. Retries come before unread messages.
    fn next(&mut self, store: &dyn Store) -> Result<Option<(u64, u32, Bytes)>> {
        if let Some((sequence, attempts)) = self.pending.next_ready() {
            return Ok(Some((sequence, attempts, read_one(store, self.topic_stream, sequence)?)));
        }
        while self.unread > 0 && self.pending.slots().len() < self.config.pending_max as usize {
            let (sequence, record) = (self.cursor, self.reader.get(store, self.cursor)?);
            let (entry, _) = decode::<Entry>(&record)?;
            self.cursor += 1;
            if self.selects(&entry) {
                self.unread -= 1;
                if self.pending.insert(sequence, self.slot(&entry)) {
                    return Ok(Some((sequence, 0, record)));
                }
            }
        }
        if self.unread == 0 {
            self.cursor = store.range(self.topic_stream).end;
        }
        Ok(None)
    }

    /// Dead-letters a message that is out of attempts, or parks it until there is room.
    fn give_up(
        &mut self,
        store: &mut dyn Store,
        sequence: u64,
        attempts: u32,
        reason: &str,
        now: u64,
    ) -> Result<()> {
        if !self.dead_letter(store, sequence, attempts, reason)? {
            self.pending.schedule(sequence, attempts, None, now + PARKED_MILLIS);
        }
        Ok(())
    }

    fn dead_letter(
        &mut self,
        store: &mut dyn Store,
        sequence: u64,
        attempts: u32,
        reason: &str,
    ) -> Result<bool> {
        if self.dead.len() >= self.config.dead_letters_max.into() || store.is_batch_full() {
            return Ok(false);
        }
        let record = read_one(store, self.topic_stream, sequence)?;
        self.dead.push(
            store,
            &Dead::Letter { sequence, attempts, reason: DeadLetter::shorten(reason) },
            &record,
        )?;
        self.finish(sequence);
        Ok(true)
    }

    fn finish(&mut self, sequence: u64) {
        self.bytes -= self.pending.remove(sequence).map_or(0, |slot| slot.size);
    }

    fn selects(&self, entry: &Entry) -> bool {
        entry
            .replay
            .map_or_else(|| matches(&self.config.filter, entry.subject), |replay| replay.group == self.stream)
    }

    fn slot(&self, entry: &Entry) -> Slot {
        let key = entry.key.filter(|_| self.config.order == Order::PerKey).map(Into::into);
        Slot { size: entry.size, key, ..Slot::default() }
    }
}

const BATCH_BYTES_MAX: usize = 4 << 20;
const PARKED_MILLIS: u64 = 1000;
