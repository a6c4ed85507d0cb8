//! Finds the batches that put a key.

use std::sync::{Arc, Weak};

use super::shared::Batch;
use crate::types::message::BATCH_CALLS_MAX;
use crate::types::wire::{self, SliceReader};

/// The keys of each batch of puts, each after its length. The latest batch is last.
#[derive(Default)]
pub(super) struct PutKeys(Vec<(Weak<Batch>, Vec<u8>)>);

impl PutKeys {
    /// Notes a put that has joined the latest batch, or has opened a new one.
    pub(super) fn add(&mut self, batch: &Arc<Batch>, key: &[u8]) {
        match self.0.last_mut() {
            Some((latest, keys)) if latest.as_ptr() == Arc::as_ptr(batch) => wire::write_bytes(key, keys),
            _ => {
                self.0.retain(|(batch, _)| batch.strong_count() > 0);
                let mut keys = Vec::with_capacity((key.len() + 2) * BATCH_CALLS_MAX);
                wire::write_bytes(key, &mut keys);
                self.0.push((Arc::downgrade(batch), keys));
            }
        }
    }

    /// The batches that still have a caller, and that put a key that matches.
    pub(super) fn batches_with(&self, matches: impl Fn(&[u8]) -> bool) -> Vec<Arc<Batch>> {
        let found =
            self.0.iter().filter(|(batch, keys)| batch.strong_count() > 0 && split(keys).any(&matches));
        found.filter_map(|(batch, _)| batch.upgrade()).collect()
    }
}

fn split(keys: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut reader = SliceReader::new(keys);
    std::iter::from_fn(move || {
        let length = reader.varint().ok()?;
        reader.bytes(length as usize).ok()
    })
}
