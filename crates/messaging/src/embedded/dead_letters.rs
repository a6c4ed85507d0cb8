use std::collections::BTreeSet;
use std::ops::Bound;

use super::format::{Dead, decode, decode_message, encode};
use super::store::{Reader, Store, read_one};
use crate::DeadLetter;
use crate::error::{Error, Result};

/// A group's dead-letter queue. A letter's ID is the index of its record.
pub(super) struct DeadLetters {
    stream: u64,
    ids: BTreeSet<u64>,
}

impl DeadLetters {
    /// Loads the queue, and reports the sequence number of each message that has entered it.
    pub(super) fn load(store: &dyn Store, stream: u64, mut entered: impl FnMut(u64)) -> Result<Self> {
        let (mut ids, mut reader) = (BTreeSet::new(), Reader::new(stream));
        for index in store.range(stream) {
            match decode(&reader.get(store, index)?)?.0 {
                Dead::Letter { sequence, .. } => {
                    entered(sequence);
                    ids.insert(index)
                }
                Dead::Resolved(id) => ids.remove(&id),
            };
        }
        Ok(Self { stream, ids })
    }

    pub(super) fn len(&self) -> u64 {
        self.ids.len() as u64
    }

    pub(super) fn push(&mut self, store: &mut dyn Store, letter: &Dead, record: &[u8]) -> Result<()> {
        self.ids.insert(store.append(self.stream, &[&encode(letter)?, record])?);
        Ok(())
    }

    pub(super) fn get(&self, store: &dyn Store, id: u64) -> Result<Option<DeadLetter>> {
        self.ids.contains(&id).then(|| self.read(store, id)).transpose()
    }

    pub(super) fn list(&self, store: &dyn Store, after: u64, max: usize) -> Result<Vec<DeadLetter>> {
        let ids = self.ids.range((Bound::Excluded(after), Bound::Unbounded));
        ids.take(max).map(|id| self.read(store, *id)).collect()
    }

    pub(super) fn remove(&mut self, store: &mut dyn Store, id: u64) -> Result<()> {
        if self.ids.remove(&id) {
            let last = store.append(self.stream, &[&encode(&Dead::Resolved(id))?])?;
            store.remove_prefix(self.stream, self.ids.first().copied().unwrap_or(last + 1))?;
        }
        Ok(())
    }

    fn read(&self, store: &dyn Store, id: u64) -> Result<DeadLetter> {
        let record = read_one(store, self.stream, id)?;
        let (Dead::Letter { sequence, attempts, reason }, rest) = decode(&record)? else {
            return Err(Error::storage(format!("record {id} of stream {} is no dead letter", self.stream)));
        };
        Ok(DeadLetter::new(
            id,
            decode_message(&record.slice_ref(rest), sequence, attempts)?,
            reason.to_owned(),
        ))
    }
}
