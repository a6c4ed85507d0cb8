use std::collections::VecDeque;

use super::{Found, Steps, Summary, Symbol};

/// Compares what the other side lists of some ranges with what this one has there.
#[derive(Clone, Debug)]
pub(super) struct Lists {
    ranges: u64,
    /// What was listed and not yet compared, in rising order.
    theirs: VecDeque<Symbol>,
    /// The last that was listed, and the last of our own that was compared.
    listed: Option<Symbol>,
    compared: Option<Symbol>,
    /// Whether no more will be listed.
    is_whole: bool,
    /// How many may still be listed.
    room: u64,
    found: Found,
}

impl Lists {
    /// For some of the ranges, of which the other side lists so many items at the most.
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

    /// Takes the next items. Whether they are such as may follow.
    pub(super) fn extend(&mut self, symbols: Vec<Symbol>, last: bool) -> bool {
        let Some(room) = self.room.checked_sub(symbols.len() as u64) else { return false };
        let rises = self.listed.as_ref().into_iter().chain(&symbols).is_sorted_by(|one, next| one < next);
        if self.is_whole || !rises {
            return false;
        }
        (self.room, self.is_whole) = (room, last);
        self.listed = symbols.last().copied().or(self.listed);
        self.theirs.extend(symbols);
        true
    }

    /// Whether nothing can be done before more is listed.
    pub(super) fn waits(&self) -> bool {
        self.theirs.is_empty() && !self.is_whole
    }

    /// Compares what there is. What was found, once that is all.
    pub(super) fn go_on<K>(&mut self, ours: &Summary<K>, steps: &mut Steps) -> Option<Found> {
        let mut mine = ours.listed(self.ranges, self.compared).peekable();
        while steps.are_left() && !self.waits() {
            steps.take(LISTED);
            let (own, their) = (mine.peek().copied(), self.theirs.front().copied());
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

/// How many steps an item in a list counts.
const LISTED: usize = 4;
