//! The records that do not fit in a message. Concurrent writes can add up to one, although each write fits.

use std::collections::BTreeMap;

use bytes::Bytes;

use super::context::Ctx;
use super::io::Event;
use super::scope::Scope;

/// The oversized records that a peer has needed, with their sizes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Oversized(BTreeMap<Bytes, usize>);

impl Oversized {
    /// Reports a record that was read as of `change`.
    pub(crate) fn report(&mut self, cx: &mut Ctx, key: &Bytes, change: u64, bytes: usize) {
        let is_current = cx.index.get(key).is_some_and(|slot| slot.change == change);
        if is_current && self.0.len() < KEYS_MAX && self.0.insert(key.clone(), bytes).is_none() {
            emit(cx, key, bytes);
        }
    }

    pub(crate) fn report_again(&self, cx: &mut Ctx) {
        self.0.iter().for_each(|(key, bytes)| emit(cx, key, *bytes));
    }

    /// The record has changed, and may fit now.
    pub(crate) fn forget(&mut self, key: &Bytes) {
        self.0.remove(key);
    }

    pub(crate) fn contains(&self, key: &Bytes) -> bool {
        self.0.contains_key(key)
    }

    /// Whether a key in `scope` may be oversized.
    pub(crate) fn affects(&self, scope: &Scope) -> bool {
        self.0.len() >= KEYS_MAX || self.0.keys().any(|key| scope.contains(key))
    }
}

fn emit(cx: &mut Ctx, key: &Bytes, bytes: usize) {
    cx.event(Event::Oversized { key: key.clone(), bytes, limit: cx.sendable_bytes_max });
}

/// How many keys are reported at a time. Further ones are withheld too, and found again when these have
/// changed.
const KEYS_MAX: usize = 64;
