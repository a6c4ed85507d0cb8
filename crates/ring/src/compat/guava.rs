//! Guava's variant of the jump consistent hash.

use crate::jump::{FACTOR, round_to_53};

/// Returns the bucket in `0..buckets` that Guava's `Hashing.consistentHash` picks, or 0 if `buckets` is 0.
///
/// It differs from the published jump hash for very rare hashes. Guava rounds once instead of twice, and has
/// a 32-bit addition that overflows about once in two billion steps.
pub fn guava_jump(hash: u64, buckets: u32) -> u32 {
    let mut state = hash;
    let mut candidate = 0;
    loop {
        state = state.wrapping_mul(FACTOR).wrapping_add(1);
        let draw = state >> 33;
        let next = next_candidate(candidate + 1, draw + 1);
        // For the highest draw Guava's next candidate is negative.
        if draw == i32::MAX as u64 || next >= u64::from(buckets.min(i32::MAX as u32)) {
            return candidate as u32;
        }
        candidate = next;
    }
}

/// `(int) (from / (divisor / 2³¹))` as doubles compute it: the inner division is exact, the outer one rounds.
fn next_candidate(from: u64, divisor: u64) -> u64 {
    let exact = from << 31;
    let floor = exact / divisor;
    let rest = exact % divisor;
    // Rounding can reach the next integer only if the fraction is within 2⁻²² of it.
    if divisor - rest > divisor >> 22 || rest == 0 {
        return floor;
    }
    let scaled = u128::from(exact) << 60;
    let quotient = (scaled / u128::from(divisor)) << 1 | u128::from(scaled % u128::from(divisor) != 0);
    (round_to_53(quotient) >> 61) as u64
}
