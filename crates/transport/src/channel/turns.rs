//! Decides which lane fills a frame first, so that no lane starves.

use crate::Lane;

/// For each lane, how many frames in a row have begun with another lane and left this one waiting.
#[derive(Default)]
pub(super) struct Turns([u8; 3]);

impl Turns {
    /// The order in which the lanes fill the next frame: by priority, except that an overdue lane comes
    /// first.
    pub(super) fn order(&self) -> [Lane; 3] {
        let mut order = Lane::ALL;
        if let Some(overdue) = self.0.iter().position(|waited| *waited >= WAITS_MAX) {
            order[..=overdue].rotate_right(1);
        }
        order
    }

    /// Records a frame that began with the lane `first`.
    pub(super) fn record(&mut self, first: Lane, is_waiting: impl Fn(Lane) -> bool) {
        for lane in Lane::ALL {
            let waited = &mut self.0[lane.index()];
            *waited = if lane != first && is_waiting(lane) { waited.saturating_add(1) } else { 0 };
        }
    }
}

/// Two lanes can be overdue at once, so a waiting lane begins at least one frame in five.
const WAITS_MAX: u8 = 3;
