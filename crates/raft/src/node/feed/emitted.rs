//! Collects the events that a state machine emits while it applies a batch.

use std::cell::RefCell;

use bytes::Bytes;

use crate::types::entry::Index;

pub(crate) struct Record {
    pub(crate) index: Index,
    pub(crate) key: Option<Bytes>,
    pub(crate) event: Bytes,
    pub(crate) is_progress: bool,
}

impl Record {
    pub(super) fn cost(&self) -> usize {
        self.key.as_ref().map_or(0, Bytes::len) + self.event.len() + RECORD_OVERHEAD_BYTES
    }
}

/// Keyed events that are encoded only when a subscriber needs one of them.
pub(crate) struct Deferred {
    /// The index of the last event.
    pub(crate) last: Index,
    /// An estimate of the records' cost.
    pub(crate) cost: usize,
    pub(crate) events: Box<dyn Unencoded>,
}

/// Events in the order of their indexes.
pub(crate) trait Unencoded: Send {
    fn count(&self) -> usize;
    fn key(&self, position: usize) -> &[u8];
    fn encode(self: Box<Self>) -> Vec<Record>;
}

/// What a state machine has emitted for one batch.
#[derive(Default)]
pub(crate) struct Emitted {
    pub(crate) records: Vec<Record>,
    pub(crate) deferred: Vec<Deferred>,
}

thread_local! {
    /// The events of the batch that this thread is applying. `ApplyContext` is `Copy`, so it cannot hold
    /// them.
    static EMITTED: RefCell<Option<Emitted>> = const { RefCell::new(None) };
}

/// Calls `add` only while this thread applies a batch for a node.
pub(crate) fn with_emitted(add: impl FnOnce(&mut Emitted)) {
    EMITTED.with_borrow_mut(|emitted| {
        if let Some(emitted) = emitted {
            add(emitted);
        }
    });
}

/// Runs `apply`, and returns the events that it has emitted.
pub(crate) fn collect<T, E>(apply: impl FnOnce() -> Result<T, E>) -> Result<(T, Emitted), E> {
    EMITTED.set(Some(Emitted::default()));
    let result = apply();
    let mut emitted = EMITTED.take().unwrap_or_default();
    // A state machine may work through its batch in any order.
    emitted.records.sort_by_key(|record| record.index);
    Ok((result?, emitted))
}

/// Runs `work` without keeping the events that it emits.
pub fn without_events<R>(work: impl FnOnce() -> R) -> R {
    let emitted = EMITTED.take();
    let result = work();
    EMITTED.set(emitted);
    result
}

pub(crate) const RECORD_OVERHEAD_BYTES: usize = 128;
