use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use bytes::Bytes;

use super::format::{Dead, Letter, decode, decode_message, encode, require_format_2};
use super::messages::Messages;
use super::sparse::{Sparse, weight};
use super::store::{Reader, Store};
use crate::broker::DeadLetter;
use crate::error::{Error, Result};

/// A group's dead-letter queue. No stored letter's ID exceeds the index of its record, so no such ID is used
/// twice.
pub(super) struct DeadLetters {
    stored: Sparse,
    /// Letters that wait for room in the store. Their IDs are the highest, and their messages stay in the
    /// topic.
    deferred: BTreeMap<u64, Deferred>,
    /// The sequence numbers of those messages.
    pinned: BTreeSet<u64>,
    pinned_bytes: u64,
    /// The ID and index of each removed letter whose mark waits for room.
    unmarked: Vec<(u64, u64)>,
    next_id: u64,
}

pub(super) struct Deferred {
    pub(super) sequence: u64,
    pub(super) size: u64,
    pub(super) attempts: u32,
    pub(super) reason: String,
}

impl DeadLetters {
    /// Loads the queue, and reports the sequence number of each message that has entered it.
    pub(super) fn load(store: &dyn Store, stream: u64, mut entered: impl FnMut(u64)) -> Result<Self> {
        let mut stored = Sparse::new(stream);
        let mut reader = Reader::new(stream);
        for index in store.range(stream) {
            let record = reader.get(store, index)?;
            let (id, letter) = match decode(&record)?.0 {
                Dead::Letter(letter) => (index, letter),
                Dead::Moved(id, letter) => (id, letter),
                Dead::Resolved(id) => {
                    stored.remove(id);
                    continue;
                }
            };
            entered(letter.sequence);
            stored.insert(index, id, record.len() as u64);
        }
        let (deferred, pinned) = Default::default();
        Ok(Self { stored, deferred, pinned, pinned_bytes: 0, unmarked: Vec::new(), next_id: 0 })
    }

    pub(super) fn len(&self) -> u64 {
        self.stored.len() + self.deferred.len() as u64
    }

    pub(super) fn pins(&self, sequence: u64) -> bool {
        self.pinned.contains(&sequence)
    }

    pub(super) fn pinned_weight(&self) -> u64 {
        weight(self.pinned.len() as u64, self.pinned_bytes)
    }

    pub(super) fn ids_after(&self, after: u64) -> impl Iterator<Item = u64> {
        let deferred = self.deferred.range((Bound::Excluded(after), Bound::Unbounded));
        self.stored.ids_after(after).chain(deferred.map(|(id, _)| *id))
    }

    pub(super) fn first_deferred(&self) -> Option<u64> {
        self.deferred.keys().next().copied()
    }

    /// An ID above those of all letters so far.
    pub(super) fn next_id(&self, store: &dyn Store) -> u64 {
        self.next_id.max(store.range(self.stored.stream).end)
    }

    pub(super) fn push(&mut self, store: &dyn Store, letter: Deferred) {
        let id = self.next_id(store);
        self.next_id = id + 1;
        self.pinned.insert(letter.sequence);
        self.pinned_bytes += letter.size;
        self.deferred.insert(id, letter);
    }

    /// Stores deferred letters while there is room, and reports their sequence numbers.
    pub(super) fn flush(
        &mut self,
        store: &mut dyn Store,
        messages: &Messages,
        flushed: &mut Vec<u64>,
    ) -> Result<()> {
        while let Some(id) = self.first_deferred().filter(|_| store.has_room()) {
            let index = store.range(self.stored.stream).end;
            if index < id {
                // The letter with this ID was removed before it was stored.
                self.mark(store, index)?;
                continue;
            }
            let Some(Deferred { sequence, attempts, reason, .. }) = self.take_deferred(id) else { break };
            let letter = Letter { sequence, attempts, reason: &reason };
            let head = if index == id {
                encode(&Dead::Letter(letter))?
            } else {
                require_format_2(store)?;
                encode(&Dead::Moved(id, letter))?
            };
            let record = messages.read(store, sequence)?;
            store.append(self.stored.stream, &[&head, &record])?;
            self.stored.insert(index, id, (head.len() + record.len()) as u64);
            flushed.push(sequence);
        }
        Ok(())
    }

    pub(super) fn get(&self, store: &dyn Store, messages: &Messages, id: u64) -> Result<Option<DeadLetter>> {
        if let Some(Deferred { sequence, attempts, reason, .. }) = self.deferred.get(&id) {
            let message = decode_message(&messages.read(store, *sequence)?, *sequence, *attempts)?;
            return Ok(Some(DeadLetter::new(id, message, reason.clone())));
        }
        let Some(record) = self.stored.get(store, id)? else { return Ok(None) };
        let (Letter { sequence, attempts, reason }, rest) = split(&record)?;
        let message = decode_message(&record.slice_ref(rest), sequence, attempts)?;
        Ok(Some(DeadLetter::new(id, message, reason.to_owned())))
    }

    pub(super) fn take_deferred(&mut self, id: u64) -> Option<Deferred> {
        let letter = self.deferred.remove(&id)?;
        self.pinned.remove(&letter.sequence);
        self.pinned_bytes -= letter.size;
        Some(letter)
    }

    /// Removes a stored letter, and returns whether there was one. `save` stores the removal.
    pub(super) fn discard(&mut self, id: u64) -> bool {
        self.stored.remove(id).map(|index| self.unmarked.push((id, index))).is_some()
    }

    /// Removes a stored letter, and stages the removal at once. Repeating it has no effect.
    pub(super) fn remove(&mut self, store: &mut dyn Store, id: u64) -> Result<()> {
        self.stored.remove(id).map_or(Ok(()), |_| self.mark(store, id))
    }

    /// Stages the removals.
    pub(super) fn save(&mut self, store: &mut dyn Store) -> Result<()> {
        self.stored.compact(store, |id, record| {
            let (letter, rest) = split(&record)?;
            Ok([&encode(&Dead::Moved(id, letter))?, rest].concat().into())
        })?;
        while let Some((id, index)) = self.unmarked.last().copied().filter(|_| store.has_room()) {
            if index >= store.range(self.stored.stream).start {
                self.mark(store, id)?;
            }
            self.unmarked.pop();
        }
        Ok(())
    }

    fn mark(&self, store: &mut dyn Store, id: u64) -> Result<()> {
        store.append(self.stored.stream, &[&encode(&Dead::Resolved(id))?]).map(drop)
    }
}

/// A letter and its message's record.
fn split(record: &Bytes) -> Result<(Letter<'_>, &[u8])> {
    match decode(record)? {
        (Dead::Letter(letter) | Dead::Moved(_, letter), rest) => Ok((letter, rest)),
        _ => Err(Error::storage("a record is no dead letter")),
    }
}
