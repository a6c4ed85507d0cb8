//! The random choice of faults for one message or call.

use std::time::Duration;

use bytes::Bytes;
use quorate_core::NodeId;
use tokio::time::Instant;

use super::faults::Faults;
use super::link::{Item, Payload};
use super::pump::{Shared, State};
use crate::Message;

/// The faults chosen for one message or call.
pub(super) struct ChosenFaults {
    pub(super) faults: Faults,
    pub(super) lost: bool,
    /// Random loss only. Partitions are checked when the response arrives.
    pub(super) answer_lost: bool,
    pub(super) duplicated: bool,
    /// Selects the bit to flip.
    corrupted: Option<u64>,
    pub(super) answer_corrupted: Option<u64>,
    delay: Duration,
    pub(super) answer_delay: Duration,
    reorder_delay: Duration,
}

impl ChosenFaults {
    /// Always consumes the same number of random values, so that enabling one fault does not shift the
    /// others.
    pub(super) fn choose(state: &mut State, to: NodeId, shared: &Shared) -> Self {
        let faults = state.faults_of(to);
        let rng = &mut state.links.entry(to).or_insert_with(|| shared.link(to)).rng;
        let jitter = Duration::ZERO..faults.jitter.saturating_add(Duration::from_nanos(1));
        let lost = rng.chance(faults.loss) | faults.cut.is_outbound();
        let answer_lost = rng.chance(faults.loss);
        let duplicated = rng.chance(faults.duplication);
        let is_reordered = rng.chance(faults.reordering);
        let [corrupted, answer_corrupted] = [0, 1].map(|_| {
            let is_corrupted = rng.chance(faults.corruption);
            let place = rng.next_u64();
            is_corrupted.then_some(place)
        });
        let [delay, answer_delay] = [0, 1].map(|_| faults.delay.saturating_add(rng.duration(jitter.clone())));
        let reorder_delay = if is_reordered { faults.reorder_by } else { Duration::ZERO };
        Self {
            faults,
            lost,
            answer_lost,
            duplicated,
            corrupted,
            answer_corrupted,
            delay,
            answer_delay,
            reorder_delay,
        }
    }

    pub(super) fn item(&self, payload: Payload, message: &Message, epoch: u64) -> Item {
        let lane = message.lane;
        let len = message.body.len();
        let delay = self.delay;
        let reorder_delay = self.reorder_delay;
        let entered = Instant::now();
        Item { payload, lane, len, epoch, delay, reorder_delay, entered }
    }

    /// Counts the faults and corrupts the body if chosen.
    pub(super) fn apply(&self, state: &mut State, message: &mut Message) {
        if self.lost {
            state.counts.lost += 1;
            return;
        }
        state.counts.duplicated += u64::from(self.duplicated);
        state.counts.reordered += u64::from(!self.reorder_delay.is_zero());
        if message.body.is_empty() {
            return;
        }
        if let Some(place) = self.corrupted {
            state.counts.corrupted += 1;
            message.body = flip_bit(&message.body.to_bytes(), place).into();
        }
    }
}

/// The same bytes with one bit flipped.
pub(super) fn flip_bit(bytes: &[u8], place: u64) -> Bytes {
    let mut bytes = bytes.to_vec();
    let at = (place >> 3) as usize % bytes.len().max(1);
    if let Some(byte) = bytes.get_mut(at) {
        *byte ^= 1 << (place & 7);
    }
    bytes.into()
}
