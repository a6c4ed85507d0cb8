//! The proposals whose place in the log is known, until the entry there is applied.

use std::collections::VecDeque;

use quorate_core::Time;

use super::call::Call;
use crate::types::entry::{EntryId, Index, Term};

#[derive(Clone, Debug, Default)]
pub(super) struct Appended {
    /// Sorted by index and term.
    calls: VecDeque<((Index, Term), Call)>,
    /// The term of the last entry that was handed to the state machine.
    resolved_term: Term,
}

impl Appended {
    #[inline]
    pub(super) fn first(&self) -> Option<&Call> {
        self.calls.front().map(|(_, call)| call)
    }

    /// Records where a proposal is in the log. Returns the one that was recorded there before.
    pub(super) fn place(&mut self, at: (Index, Term), call: Call) -> Option<Call> {
        if self.calls.back().is_none_or(|(last, _)| *last < at) {
            self.calls.push_back((at, call));
            return None;
        }
        match self.calls.binary_search_by_key(&at, |(other, _)| *other) {
            Ok(position) => return Some(std::mem::replace(&mut self.calls[position].1, call)),
            Err(position) => self.calls.insert(position, (at, call)),
        }
        None
    }

    /// Removes the first proposal, if its index is at most `through`.
    #[inline]
    pub(super) fn pop_through(&mut self, through: Index) -> Option<(EntryId, Call)> {
        let &((index, term), call) = self.calls.front()?;
        if index > through {
            return None;
        }
        self.calls.pop_front();
        Some((EntryId::new(term, index), call))
    }

    /// Removes the proposals that a committed entry of `term` rules out. Terms never decrease along the log, so
    /// no entry of an earlier term can follow it.
    ///
    /// Such proposals must not wait until the log reaches their indexes. They may fill the window, and so keep
    /// this node from adding to the log.
    pub(super) fn take_earlier_terms(&mut self, term: Term) -> Vec<Call> {
        if term <= self.resolved_term {
            return Vec::new();
        }
        self.resolved_term = term;
        self.take_if(|own_term, _| own_term < term)
    }

    pub(super) fn take_overdue(&mut self, now: Time) -> Vec<Call> {
        self.take_if(|_, call| call.deadline <= now)
    }

    fn take_if(&mut self, should_take: impl Fn(Term, &Call) -> bool) -> Vec<Call> {
        let mut taken = Vec::new();
        self.calls.retain(|((_, term), call)| {
            let is_taken = should_take(*term, call);
            if is_taken {
                taken.push(*call);
            }
            !is_taken
        });
        taken
    }

    #[cfg(feature = "driver")]
    pub(super) fn free_buffers(&mut self) {
        self.calls.shrink_to_fit();
    }
}
