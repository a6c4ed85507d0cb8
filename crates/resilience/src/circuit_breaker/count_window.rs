//! The count-based sliding window.

use super::state::CallResult;
use super::window::Counts;
use crate::sync::{AtomicU32, AtomicU64, Ordering};

/// A ring buffer of call results, with running sums.
///
/// A slot is `epoch:29 filled:1 failed:1 slow:1`, the position is `epoch:32 next:32`, and the sums are
/// `epoch:16 total:16 failed:16 slow:16`. Recording takes three atomic steps: claim a position, swap the
/// slot, and add the difference to the sums. The differences telescope, so the sums match the ring whenever
/// no record is in progress. Each step detects a stale epoch and then changes nothing.
///
/// A result equal to the one it replaces moves only the position. A success in a ring full of successes
/// writes nothing.
pub(crate) struct CountWindow {
    position: AtomicU64,
    sums: AtomicU64,
    slots: Box<[AtomicU32]>,
}

/// The largest window that a 16-bit signed sum can count.
pub(crate) const CALLS_MAX: u32 = 0x7fff;

const FILLED: u32 = 1;
const FAILED: u32 = 2;
const SLOW: u32 = 4;

impl CountWindow {
    pub(crate) fn new(calls: u32) -> Self {
        let slots = (0..calls.clamp(1, CALLS_MAX)).map(|_| AtomicU32::new(0)).collect();
        Self { position: AtomicU64::new(0), sums: AtomicU64::new(0), slots }
    }

    pub(crate) fn counts(&self, epoch: u32) -> Counts {
        let sums = self.sums.load(Ordering::Relaxed);
        if sums >> 48 == tag(epoch) { Counts::of_sums(sums) } else { Counts::default() }
    }

    /// Clears stale tags before they wrap (16 bits in the sums, 29 in the slots). Called before `epoch` is
    /// published.
    pub(crate) fn clear_stale_tags(&self, epoch: u32) {
        if epoch & 0xff == 0 {
            self.sums.store(0, Ordering::Relaxed);
        }
        if epoch & 0xff_ffff == 0 {
            for slot in &self.slots {
                slot.store(0, Ordering::Relaxed);
            }
            self.position.store(0, Ordering::Relaxed);
        }
    }

    /// Whether the window is full of successes.
    #[inline]
    fn is_full_of_successes(&self, epoch: u32) -> bool {
        self.sums.load(Ordering::Relaxed) == tag(epoch) << 48 | (self.slots.len() as u64) << 32
    }

    /// Fast path: counts a success that replaces another success.
    #[inline]
    pub(crate) fn try_count_success(&self, epoch: u32) -> bool {
        if self.is_full_of_successes(epoch) {
            return true;
        }
        let seen = self.position.load(Ordering::Relaxed);
        let at = seen & 0xffff_ffff;
        let is_success = |slot: &AtomicU32| slot.load(Ordering::Relaxed) == epoch << 3 | FILLED;
        // If the position wrapped fully in between (ABA), the slot keeps its value for one more lap.
        seen >> 32 == u64::from(epoch)
            && self.slots.get(at as usize).is_some_and(is_success)
            && self
                .position
                .compare_exchange(seen, self.after(epoch, at), Ordering::Relaxed, Ordering::Relaxed)
                .is_ok()
    }

    #[inline]
    fn after(&self, epoch: u32, at: u64) -> u64 {
        let next = if at + 1 == self.slots.len() as u64 { 0 } else { at + 1 };
        u64::from(epoch) << 32 | next
    }

    /// Records a result unless its epoch has ended. Returns the counts if they need evaluating.
    pub(crate) fn record(
        &self,
        epoch: u32,
        result: CallResult,
        is_current: impl Fn() -> bool,
    ) -> Option<Counts> {
        if !result.failed && !result.slow && self.is_full_of_successes(epoch) {
            return None;
        }
        let slot = self.take_position(epoch, &is_current)?;
        let new = FILLED | (u32::from(result.failed) * FAILED) | (u32::from(result.slow) * SLOW);
        let old = self.swap(slot, epoch, new, &is_current)?;
        // Replacing an equal result leaves the sums unchanged.
        if old == new { None } else { self.add(epoch, old, new, &is_current) }
    }

    fn take_position(&self, epoch: u32, is_current: &impl Fn() -> bool) -> Option<&AtomicU32> {
        let mut seen = self.position.load(Ordering::Relaxed);
        loop {
            let same_epoch = seen >> 32 == u64::from(epoch);
            if !same_epoch && !is_current() {
                return None;
            }
            let at = if same_epoch { seen & 0xffff_ffff } else { 0 };
            let taken = self.after(epoch, at);
            match self.position.compare_exchange_weak(seen, taken, Ordering::Relaxed, Ordering::Relaxed) {
                Ok(_) => return Some(&self.slots[at as usize]),
                Err(current) => seen = current,
            }
        }
    }

    /// Returns the slot's previous result, treating one from another epoch as empty.
    fn swap(&self, slot: &AtomicU32, epoch: u32, new: u32, is_current: &impl Fn() -> bool) -> Option<u32> {
        let tagged = epoch << 3;
        let mut seen = slot.load(Ordering::Relaxed);
        loop {
            if seen == tagged | new {
                return Some(new);
            }
            let same_epoch = seen & !7 == tagged;
            if !same_epoch && !is_current() {
                return None;
            }
            match slot.compare_exchange_weak(seen, tagged | new, Ordering::Relaxed, Ordering::Relaxed) {
                Ok(_) => return Some(if same_epoch { seen & 7 } else { 0 }),
                Err(current) => seen = current,
            }
        }
    }

    fn add(&self, epoch: u32, old: u32, new: u32, is_current: &impl Fn() -> bool) -> Option<Counts> {
        let mut seen = self.sums.load(Ordering::Relaxed);
        loop {
            let sums = if seen >> 48 == tag(epoch) { seen } else { 0 };
            if seen >> 48 != tag(epoch) && !is_current() {
                return None;
            }
            let field = |shift: u32, bit: u32| {
                let sum = (sums >> shift) as u16;
                // Concurrent records can briefly wrap a sum below zero; their last step corrects it.
                let sum = sum.wrapping_add(u16::from(new & bit != 0)).wrapping_sub(u16::from(old & bit != 0));
                u64::from(sum) << shift
            };
            let next = tag(epoch) << 48 | field(32, FILLED) | field(16, FAILED) | field(0, SLOW);
            match self.sums.compare_exchange_weak(seen, next, Ordering::Relaxed, Ordering::Relaxed) {
                Ok(_) => return Some(Counts::of_sums(next)),
                Err(current) => seen = current,
            }
        }
    }
}

fn tag(epoch: u32) -> u64 {
    u64::from(epoch & 0xffff)
}
