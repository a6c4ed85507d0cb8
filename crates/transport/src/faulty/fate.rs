use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use tokio::time::Instant;

use super::faults::Faults;
use super::link::{Item, Load};
use super::pump::{Shared, State};
use crate::Message;

/// The faults chosen for one message or call.
pub(super) struct Fate {
    pub(super) faults: Faults,
    pub(super) lost: bool,
    /// Random loss only. Partitions are checked when the response arrives.
    pub(super) answer_lost: bool,
    pub(super) duplicated: bool,
    corrupted: Option<u64>,
    pub(super) answer_corrupted: Option<u64>,
    delay: Duration,
    pub(super) answer_delay: Duration,
    held_back: Duration,
}

impl Fate {
    /// Always consumes the same number of random values, so that enabling one fault does not shift the others.
    pub(super) fn draw(state: &mut State, to: NodeId, shared: &Shared) -> Self {
        let faults = state.faults_of(to);
        let rng = &mut state.links.entry(to).or_insert_with(|| shared.link(to)).rng;
        let jitter = Duration::ZERO..faults.jitter.saturating_add(Duration::from_nanos(1));
        let lost = rng.chance(faults.loss) | faults.cut.is_outbound();
        let answer_lost = rng.chance(faults.loss);
        let duplicated = rng.chance(faults.duplication);
        let held_back = rng.chance(faults.reordering);
        let [corrupted, answer_corrupted] = [0, 1].map(|_| {
            let strikes = rng.chance(faults.corruption);
            let place = rng.next_u64();
            strikes.then_some(place)
        });
        let [delay, answer_delay] = [0, 1].map(|_| faults.delay.saturating_add(rng.duration(jitter.clone())));
        let held_back = if held_back { faults.reorder_by } else { Duration::ZERO };
        Self {
            faults,
            lost,
            answer_lost,
            duplicated,
            corrupted,
            answer_corrupted,
            delay,
            answer_delay,
            held_back,
        }
    }

    pub(super) fn item(&self, load: Load, message: &Message, epoch: u64) -> Item {
        let lane = message.lane;
        let len = message.body.len();
        let delay = self.delay;
        let held_back = self.held_back;
        let entered = Instant::now();
        Item { load, lane, len, epoch, delay, held_back, entered }
    }

    /// Counts the faults and corrupts the body if chosen.
    pub(super) fn strike(&self, state: &mut State, message: &mut Message) {
        if self.lost {
            state.counts.lost += 1;
            return;
        }
        state.counts.duplicated += u64::from(self.duplicated);
        state.counts.reordered += u64::from(!self.held_back.is_zero());
        if let Some(place) = self.corrupted.filter(|_| !message.body.is_empty()) {
            state.counts.corrupted += 1;
            message.body = spoilt(&message.body.to_bytes(), place).into();
        }
    }
}

/// The same bytes with one bit flipped.
pub(super) fn spoilt(bytes: &[u8], place: u64) -> Bytes {
    let mut bytes = bytes.to_vec();
    let at = (place >> 3) as usize % bytes.len().max(1);
    if let Some(byte) = bytes.get_mut(at) {
        *byte ^= 1 << (place & 7);
    }
    bytes.into()
}
