//! The types that can be a rate limiter's key, and their hashes.

use std::net::{IpAddr, Ipv4Addr};

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A key for a [`KeyedLimiter`](crate::rate_limit::KeyedLimiter).
pub trait LimiterKey {
    /// Returns a seeded 64-bit hash. Keys with equal hashes share a limit.
    fn hash(&self, seed: u64) -> u64;
}

impl LimiterKey for [u8] {
    #[inline]
    fn hash(&self, seed: u64) -> u64 {
        xxh3_64_with_seed(self, seed)
    }
}

impl LimiterKey for str {
    #[inline]
    fn hash(&self, seed: u64) -> u64 {
        self.as_bytes().hash(seed)
    }
}

impl LimiterKey for u64 {
    #[inline]
    fn hash(&self, seed: u64) -> u64 {
        self.to_le_bytes().hash(seed)
    }
}

impl LimiterKey for u128 {
    #[inline]
    fn hash(&self, seed: u64) -> u64 {
        self.to_le_bytes().hash(seed)
    }
}

/// Limits a single address; for internet clients use [`IpPrefix`]. An IPv4 address equals its IPv6-mapped
/// form.
impl LimiterKey for IpAddr {
    fn hash(&self, seed: u64) -> u64 {
        IpPrefix::new(*self, 32, 128).hash(seed)
    }
}

/// An IP network prefix, for rate limiting by client address.
///
/// A subscriber often controls a whole IPv6 /64, and could fill a limiter keyed by individual addresses. An
/// IPv4 client behind NAT64 (`64:ff9b::/96`, RFC 6052) counts by its IPv4 address, and one in
/// `64:ff9b:1::/48` by its whole address.
///
/// ```
/// use quorate_resilience::rate_limit::IpPrefix;
///
/// let prefix = |address: &str| IpPrefix::of(address.parse().expect("it is an address"));
/// assert_eq!(prefix("2001:db8::1"), prefix("2001:db8::ffff:1"), "the same /64");
/// assert_ne!(prefix("192.0.2.1"), prefix("192.0.2.2"), "each IPv4 address is its own");
/// assert_eq!(prefix("192.0.2.1"), prefix("::ffff:192.0.2.1"));
/// assert_eq!(prefix("192.0.2.1"), prefix("64:ff9b::192.0.2.1"));
/// assert_ne!(prefix("64:ff9b:1::192.0.2.1"), prefix("64:ff9b:1::192.0.2.2"));
/// ```
#[doc(alias("CIDR", "subnet"))]
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub struct IpPrefix {
    bits: u128,
    length: u8,
}

impl IpPrefix {
    /// Returns the /32 of an IPv4 address or the /64 of an IPv6 address.
    pub fn of(address: IpAddr) -> Self {
        Self::new(address, 32, 64)
    }

    /// Returns the prefix of length `v4_bits` (capped at 32) or `v6_bits` (capped at 128).
    pub fn new(address: IpAddr, v4_bits: u8, v6_bits: u8) -> Self {
        const V4_AT: u8 = 96;
        let address = match address.to_canonical() {
            IpAddr::V6(address) if address.segments()[..6] == [0x64, 0xff9b, 0, 0, 0, 0] => {
                Ipv4Addr::from_bits(address.to_bits() as u32).into()
            }
            address => address,
        };
        let (bits, length) = match address {
            IpAddr::V4(address) => (u128::from(address.to_ipv6_mapped()), V4_AT + v4_bits.min(32)),
            // RFC 8215: each network chooses where in this prefix the IPv4 address is.
            IpAddr::V6(address) if address.segments()[..3] == [0x64, 0xff9b, 1] => (address.to_bits(), 128),
            IpAddr::V6(address) => (u128::from(address), v6_bits.min(128)),
        };
        let mask = u128::MAX.checked_shl(128 - u32::from(length)).unwrap_or(0);
        Self { bits: bits & mask, length }
    }
}

impl LimiterKey for IpPrefix {
    fn hash(&self, seed: u64) -> u64 {
        let mut bytes = [0; 17];
        bytes[..16].copy_from_slice(&self.bits.to_be_bytes());
        bytes[16] = self.length;
        bytes.hash(seed)
    }
}
