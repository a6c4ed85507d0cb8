//! Jump consistent hash, in integer arithmetic.

use quorate_core::NodeId;

use crate::encoding::{Kind, digest};
use crate::hash::{KeyHash, PlacementId};
use crate::{Error, NODES_MAX, Placement, distinct};

/// Jump consistent hash: maps keys to numbered shards without a table.
///
/// Implements Lamping and Veach 2014, "A fast, minimal memory, consistent hash algorithm". The node IDs are
/// `0..shards`. Shards have no weights and can be added or removed only at the end. Use
/// [`Anchor`](crate::Anchor) if any node may leave.
///
/// ```
/// use quorate_ring::{Jump, NodeId};
/// # fn main() -> Result<(), quorate_ring::Error> {
/// let (ten, eleven) = (Jump::new(10)?, Jump::new(11)?);
/// let owner = eleven.owner(b"key");
/// assert!(owner == ten.owner(b"key") || owner == Some(NodeId::new(10)));
/// # Ok(())
/// # }
/// ```
///
/// # Placement specification
///
/// The owner is [`jump`] of the key's hash. Replicas are chosen by rehashing, as for
/// [`Anchor`](crate::Anchor).
#[doc(alias("jump hash"))]
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Jump {
    shards: u32,
}

impl Jump {
    /// Creates a placement over `shards` shards.
    ///
    /// # Errors
    ///
    /// [`Error::TooManyNodes`] above [`NODES_MAX`].
    pub fn new(shards: u32) -> Result<Self, Error> {
        if shards as usize > NODES_MAX {
            return Err(Error::TooManyNodes { nodes: shards as usize, max: NODES_MAX });
        }
        Ok(Self { shards })
    }

    /// Returns the key's shard, or `None` if there are no shards.
    #[inline]
    pub fn owner(&self, key: &[u8]) -> Option<NodeId> {
        self.owner_of(KeyHash::of(key))
    }

    /// Like [`owner`](Self::owner), for a precomputed hash.
    #[inline]
    pub fn owner_of(&self, hash: KeyHash) -> Option<NodeId> {
        (self.shards > 0).then(|| NodeId::new(u64::from(jump(hash.get(), self.shards))))
    }

    /// Returns up to `count` distinct nodes for the key, primary first.
    pub fn owners(&self, key: &[u8], count: usize) -> Vec<NodeId> {
        Placement::owners(self, key, count)
    }

    /// Like [`owners`](Self::owners), but takes a precomputed hash and appends to `owners`.
    pub fn owners_of_into(&self, hash: KeyHash, count: usize, owners: &mut Vec<NodeId>) {
        let rest = (0..u64::from(self.shards)).map(NodeId::new);
        let count = count.min(self.shards as usize);
        distinct::draw(hash, count, owners, |hash| self.owner_of(hash), rest);
    }

    /// A fingerprint that processes can compare to check that they agree; see [`PlacementId`].
    pub fn digest(&self) -> u64 {
        digest(Kind::Jump, PlacementId::V1, self.shards, std::iter::empty())
    }
}

impl Placement for Jump {
    fn owner(&self, key: &[u8]) -> Option<NodeId> {
        Jump::owner(self, key)
    }

    fn owners_into(&self, key: &[u8], count: usize, owners: &mut Vec<NodeId>) {
        self.owners_of_into(KeyHash::of(key), count, owners);
    }

    fn len(&self) -> usize {
        self.shards as usize
    }
}

/// Returns the jump consistent hash of `key` in `0..buckets`, or 0 if `buckets` is 0.
///
/// Matches figure 1 of Lamping and Veach 2014 exactly. It emulates the paper's floating-point arithmetic with
/// integers, so results do not depend on the platform. Takes about `ln(buckets)` divisions.
pub fn jump(mut key: u64, buckets: u32) -> u32 {
    let mut bucket = 0;
    let mut next = 0;
    while next < u64::from(buckets) {
        bucket = next;
        key = key.wrapping_mul(FACTOR).wrapping_add(1);
        next = next_candidate(bucket + 1, (key >> 33) + 1);
    }
    bucket as u32
}

/// `floor(from * (2³¹ / divisor))` as doubles compute it, rounding twice. `from` and `divisor` are 1 to 2³².
fn next_candidate(from: u64, divisor: u64) -> u64 {
    let exact = from << 31;
    let floor = exact / divisor;
    let rest = exact % divisor;
    // The two roundings have a relative error below 2⁻⁵², which is under 2⁻²⁰ for a result below 2³². So they
    // can change the integer part only if the fraction is that close to an integer. A larger result is beyond
    // every bucket either way.
    let margin = divisor >> 20;
    if rest > margin && divisor - rest > margin { floor } else { next_candidate_rounded(from, divisor) }
}

/// Like `next_candidate`, but performs both roundings: to 53 bits, ties to even.
#[cold]
fn next_candidate_rounded(from: u64, divisor: u64) -> u64 {
    // 2³¹ / divisor, scaled so that the quotient has at least 60 bits. The remainder becomes a sticky bit.
    let scaled = 1u128 << 95;
    let quotient = (scaled / u128::from(divisor)) << 1 | u128::from(scaled % u128::from(divisor) != 0);
    let factor = round_to_53(quotient);
    // The factor is in units of 2⁻⁶⁵. The product of its 53 significant bits and 33 bits is below 2⁹⁷ · 2³².
    let product = round_to_53((factor >> factor.trailing_zeros()) * u128::from(from));
    let exponent = factor.trailing_zeros();
    let whole = if exponent >= 65 { product << (exponent - 65) } else { product >> (65 - exponent) };
    u64::try_from(whole).unwrap_or(u64::MAX)
}

/// Rounds to 53 significant bits, ties to even.
pub(crate) fn round_to_53(number: u128) -> u128 {
    let bits = 128 - number.leading_zeros();
    let Some(surplus) = bits.checked_sub(53).filter(|surplus| *surplus > 0) else { return number };
    let half = 1u128 << (surplus - 1);
    let rest = number & ((1 << surplus) - 1);
    let kept = number >> surplus;
    let up = rest > half || (rest == half && kept & 1 == 1);
    (kept + u128::from(up)) << surplus
}

/// The multiplier of the paper's linear congruential generator.
pub(crate) const FACTOR: u64 = 2_862_933_555_777_941_757;

#[cfg(test)]
mod tests {
    use super::*;

    /// The paper's figure 1, in its own floating point.
    fn paper(mut key: u64, buckets: u32) -> u32 {
        let mut bucket = -1i64;
        let mut next = 0i64;
        while next < i64::from(buckets) {
            bucket = next;
            key = key.wrapping_mul(FACTOR).wrapping_add(1);
            next = ((bucket + 1) as f64 * ((1u64 << 31) as f64 / ((key >> 33) + 1) as f64)) as i64;
        }
        bucket as u32
    }

    #[test]
    fn integers_follow_the_doubles_of_the_paper() {
        let mut rng = quorate_core::Rng::from_seed(6);
        for _ in 0..50_000 {
            let key = rng.next_u64();
            let buckets = rng.range(1..1 << 24) as u32;
            assert_eq!(jump(key, buckets), paper(key, buckets), "{key} over {buckets}");
        }
    }

    #[test]
    fn jumps_near_an_integer_round_like_doubles() {
        for divisor in (1..5_000u64).chain((1 << 31) - 3_000..=1 << 31) {
            for from in [1, 2, 3, 7, 49, 97, divisor, divisor * 3, 1 << 20, (1 << 24) - 1] {
                let double = (from as f64 * ((1u64 << 31) as f64 / divisor as f64)) as u64;
                if from <= 1 << 24 && double < 1 << 32 {
                    assert_eq!(next_candidate(from, divisor), double, "{from} and {divisor}");
                    assert_eq!(
                        next_candidate_rounded(from, divisor),
                        double,
                        "{from} and {divisor}, rounded"
                    );
                }
            }
        }
    }
}
