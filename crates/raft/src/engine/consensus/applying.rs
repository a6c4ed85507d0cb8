//! Hands committed entries to the state machine in batches, and tracks its progress.

use std::collections::VecDeque;

use super::state::State;
use crate::engine::{Committed, LoadPurpose, LoadRequest, Output};
use crate::types::entry::{Entry, Index};
use crate::types::read_token::ReadToken;

#[derive(Clone, Debug)]
pub(crate) struct Applying {
    /// The last index handed to the state machine (`lastApplied`).
    dispatched: Index,
    /// The last index that it has reported as applied.
    applied: Index,
    /// The index of a restore in progress. No entry is handed over until it is done.
    restoring: Option<Index>,
    /// The last index of each batch in flight.
    batches: VecDeque<Index>,
    /// Whether entries are being read from storage.
    loading: bool,
}

impl Applying {
    pub(super) fn new(snapshot: Index) -> Self {
        let restoring = (snapshot > 0).then_some(snapshot);
        Self { dispatched: snapshot, applied: 0, restoring, batches: VecDeque::new(), loading: false }
    }

    pub(crate) fn dispatched(&self) -> Index {
        self.dispatched
    }

    pub(crate) fn applied(&self) -> Index {
        self.applied
    }

    /// Whether the state machine holds what was handed to it, and not an older state that is being replaced.
    pub(crate) fn is_restored(&self) -> bool {
        self.restoring.is_none()
    }

    pub(crate) fn read_token(&self, state: &State) -> ReadToken {
        let index = self.dispatched;
        if index == 0 {
            return ReadToken::default();
        }
        // A recovered cluster replays entries of its predecessor. A converted cluster's first entries have no
        // instance, as in the tokens that were issued for them.
        let own = state.identity().instance.filter(|instance| !instance.is_upgraded());
        ReadToken { instance: own.or_else(|| state.log.configuration_at(index).instance), index }
    }

    /// A snapshot at `index` replaces the state.
    pub(super) fn restore(&mut self, index: Index) {
        self.dispatched = index;
        self.restoring = Some(index);
        self.batches.clear();
    }

    /// Hands nothing over until the next restore.
    pub(crate) fn suspend(&mut self) {
        self.restoring = Some(Index::MAX);
    }

    /// The state machine's database already holds the entries up to `index`.
    pub(crate) fn resume(&mut self, index: Index) {
        self.dispatched = index;
        self.applied = index;
        self.restoring = None;
    }

    /// The next entries to apply, up to `limit`. Two batches may be in flight, so that the state machine
    /// never idles.
    pub(crate) fn next_batch(&mut self, state: &mut State, limit: Option<Index>) -> Option<Vec<Committed>> {
        let log = &state.log;
        // A database must not get ahead of the log, so that one that is can be refused as foreign.
        let end = if state.driver.is_on_disk { log.commit().min(log.stable()) } else { log.commit() };
        let end = limit.map_or(end, |limit| end.min(limit));
        if self.restoring.is_some() || self.loading || self.batches.len() >= 2 || self.dispatched >= end {
            return None;
        }
        let from = self.dispatched + 1;
        let to = end + 1;
        let max_bytes = state.config.apply_bytes_max;
        if let Some(entries) = log.slice(from, to, max_bytes) {
            return self.dispatch(entries);
        }
        self.loading = true;
        let purpose = LoadPurpose::Apply;
        let truncation = state.outbox.truncation();
        state.outbox.push(Output::Load(LoadRequest { purpose, from, to, max_bytes, truncation }));
        None
    }

    /// The batch of entries that were read from storage, unless they are stale.
    pub(crate) fn loaded(
        &mut self,
        state: &State,
        request: LoadRequest,
        entries: &[Entry],
    ) -> Option<Vec<Committed>> {
        self.loading = false;
        let is_current = request.truncation == state.outbox.truncation() && self.restoring.is_none();
        if is_current && entries.first()?.id.index == self.dispatched + 1 {
            self.dispatch(entries.iter())
        } else {
            None
        }
    }

    fn dispatch<'a>(&mut self, entries: impl Iterator<Item = &'a Entry>) -> Option<Vec<Committed>> {
        let batch: Vec<_> = entries
            .map(|entry| Committed { id: entry.id, payload: entry.payload.clone(), proposal: None })
            .collect();
        debug_assert!(
            batch.first().is_none_or(|first| first.id.index == self.dispatched + 1),
            "entries are applied in order, each once"
        );
        self.dispatched = batch.last()?.id.index;
        self.batches.push_back(self.dispatched);
        Some(batch)
    }

    /// The state machine has applied, or was restored to, this index.
    pub(crate) fn report(&mut self, applied: Index) {
        self.applied = self.applied.max(applied).min(self.dispatched);
        while self.batches.front().is_some_and(|last| *last <= applied) {
            self.batches.pop_front();
        }
        self.restoring.take_if(|restored| *restored <= applied);
    }
}
