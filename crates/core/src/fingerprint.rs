use core::hash::Hasher;

/// A hasher that is stable across runs and versions, for [`Core::fingerprint`](crate::Core::fingerprint) and
/// trace hashes.
///
/// It hashes bytes with FNV-1a and 64-bit words with one folded multiplication, then mixes the result. It is
/// not collision resistant: do not use it for untrusted input or key placement.
///
/// Single integers hash the same on all platforms; `usize` and `isize` are hashed as 64 bits. Slices and
/// arrays of multi-byte integers do not, because std hashes their raw memory. Hash the elements one by one if
/// big-endian or 32-bit machines must agree.
///
/// ```
/// use core::hash::{Hash, Hasher};
/// use quorate_core::Fingerprint;
/// let mut fingerprint = Fingerprint::default();
/// (1u64, "vote").hash(&mut fingerprint);
/// assert_eq!(fingerprint.finish(), {
///     let mut again = Fingerprint::default();
///     (1u64, "vote").hash(&mut again);
///     again.finish()
/// });
/// ```
#[doc(alias("stable hash"))]
#[derive(Clone, Debug)]
pub struct Fingerprint(u64);

impl Default for Fingerprint {
    fn default() -> Self {
        Self(OFFSET)
    }
}

impl Hasher for Fingerprint {
    fn finish(&self) -> u64 {
        let mixed = (self.0 ^ (self.0 >> 32)).wrapping_mul(0xd6e8_feb8_6659_fd93);
        mixed ^ (mixed >> 32)
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = (self.0 ^ u64::from(*byte)).wrapping_mul(PRIME);
        }
    }

    fn write_u16(&mut self, number: u16) {
        self.write(&number.to_le_bytes());
    }

    fn write_u32(&mut self, number: u32) {
        self.write(&number.to_le_bytes());
    }

    // One step per word, because model checking takes millions of fingerprints. Both halves of the product
    // are folded in: with only the low half, a change in the top bits could be cancelled by the next word.
    fn write_u64(&mut self, number: u64) {
        let product = u128::from(self.0 ^ number) * u128::from(FOLD);
        self.0 = product as u64 ^ (product >> 64) as u64;
    }

    fn write_u128(&mut self, number: u128) {
        self.write_u64(number as u64);
        self.write_u64((number >> 64) as u64);
    }

    fn write_usize(&mut self, number: usize) {
        self.write_u64(number as u64);
    }
}

const OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
const PRIME: u64 = 0x0000_0100_0000_01b3;
const FOLD: u64 = 0x9e37_79b9_7f4a_7c15;
