use std::collections::VecDeque;

use super::{Found, Steps, Summary, Symbol};

/// Compares the peer's item lists for some ranges with the local items.
#[derive(Clone, Debug)]
pub(super) struct Lists {
    ranges: u64,
    /// Received items that are not compared yet, in increasing order.
    theirs: VecDeque<Symbol>,
    /// The last received item, and the last local item that was compared.
    listed: Option<Symbol>,
    compared: Option<Symbol>,
    /// Whether the peer's list is complete.
    is_whole: bool,
    /// The maximum number of further items.
    room: u64,
    found: Found,
}

impl Lists {
    /// Starts a comparison of these ranges, in which the peer may list up to `room` items.
    pub(super) fn new(ranges: u64, room: u64) -> Self {
        Self {
            ranges,
            theirs: VecDeque::new(),
            listed: None,
            compared: None,
            is_whole: false,
            room,
            found: Found::default(),
        }
    }

    /// Adds received items. Returns whether they are a valid continuation.
    pub(super) fn extend(&mut self, symbols: Vec<Symbol>, last: bool) -> bool {
        let Some(room) = self.room.checked_sub(symbols.len() as u64) else { return false };
        let rises = self.listed.as_ref().into_iter().chain(&symbols).is_sorted_by(|one, next| one < next);
        if self.is_whole || !rises {
            return false;
        }
        self.room = room;
        self.is_whole = last;
        self.listed = symbols.last().copied().or(self.listed);
        self.theirs.extend(symbols);
        true
    }

    /// Whether the comparison needs more items from the peer.
    pub(super) fn waits(&self) -> bool {
        self.theirs.is_empty() && !self.is_whole
    }

    /// Compares the received items. Returns the differences once the comparison is complete.
    pub(super) fn go_on<K>(&mut self, ours: &Summary<K>, steps: &mut Steps) -> Option<Found> {
        let mut mine = ours.listed(self.ranges, self.compared).peekable();
        while steps.are_left() && !self.waits() {
            steps.take(LISTED);
            let own = mine.peek().copied();
            let their = self.theirs.front().copied();
            let has_own = own.is_some_and(|own| their.is_none_or(|their| own <= their));
            let has_their = their.is_some_and(|their| own.is_none_or(|own| their <= own));
            match (own, their) {
                (None, None) => return Some(std::mem::take(&mut self.found)),
                (Some(own), _) if has_own && !has_their => self.found.ours.push(own),
                (_, Some(their)) if has_their && !has_own => self.found.theirs.push(their),
                _ => {}
            }
            if has_own {
                self.compared = mine.next();
            }
            if has_their {
                self.theirs.pop_front();
            }
        }
        None
    }
}

/// The cost of one listed item, in steps.
const LISTED: usize = 4;
