use core::ops::Range;
use core::time::Duration;

use crate::internal::splitmix;

/// A seeded pseudorandom number generator: xoshiro256++ 1.0 (Blackman and Vigna, 2018), seeded by splitmix64.
///
/// A seed produces the same sequence across platforms and versions, so simulations can be replayed. A clone
/// produces the same sequence as the original. It is not cryptographically secure.
///
/// ```
/// use quorate_core::Rng;
///
/// let (mut first, mut replay) = (Rng::from_seed(7), Rng::from_seed(7));
/// assert_eq!(first.next_u64(), replay.next_u64());
/// assert!((1..7).contains(&first.range(1..7)));
/// ```
#[doc(alias("random", "prng", "xoshiro"))]
#[derive(Clone, Debug)]
pub struct Rng {
    state: [u64; 4],
}

impl Rng {
    /// Creates a generator from a seed.
    pub const fn from_seed(seed: u64) -> Self {
        let mut mixed = seed;
        let mut state = [0; 4];
        let mut word = 0;
        while word < 4 {
            mixed = mixed.wrapping_add(0x9e37_79b9_7f4a_7c15);
            state[word] = splitmix(mixed);
            word += 1;
        }
        Self { state }
    }

    /// Creates a child generator, seeded with the next value of this one.
    ///
    /// Give each component its own fork, so that extra calls in one do not shift another's sequence.
    pub fn fork(&mut self) -> Self {
        Self::from_seed(self.next_u64())
    }

    /// Returns 64 uniformly random bits.
    pub fn next_u64(&mut self) -> u64 {
        let [s0, s1, s2, s3] = &mut self.state;
        let drawn = s0.wrapping_add(*s3).rotate_left(23).wrapping_add(*s0);
        let shifted = *s1 << 17;
        *s2 ^= *s0;
        *s3 ^= *s1;
        *s1 ^= *s2;
        *s0 ^= *s3;
        *s2 ^= shifted;
        *s3 = s3.rotate_left(45);
        drawn
    }

    /// Returns a random number in `range`, or its start if it is empty. The bias is at most 2⁻⁶⁴ times its
    /// width.
    pub fn range(&mut self, range: Range<u64>) -> u64 {
        let width = u128::from(range.end.saturating_sub(range.start));
        let scaled = (u128::from(self.next_u64()) * width) >> 64;
        range.start + scaled as u64
    }

    /// Returns a random index below `len`, or zero if `len` is zero.
    pub fn index(&mut self, len: usize) -> usize {
        self.range(0..len as u64) as usize
    }

    /// Returns a random duration in `range`, or its start if it is empty.
    ///
    /// The resolution is one nanosecond. Both bounds are capped at `u64::MAX` nanoseconds (584 years).
    pub fn duration(&mut self, range: Range<Duration>) -> Duration {
        let nanos = |duration: Duration| u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        Duration::from_nanos(self.range(nanos(range.start)..nanos(range.end)))
    }

    /// Returns `true` with probability `millionths / 1_000_000`, capped at one.
    ///
    /// The argument is an integer so that all platforms agree.
    #[doc(alias("bernoulli", "gen_bool"))]
    pub fn chance(&mut self, millionths: u32) -> bool {
        self.range(0..1_000_000) < u64::from(millionths)
    }
}
