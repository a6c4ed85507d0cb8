//! Default RNG seeds.

/// Returns `seed` or a random one, so that identically configured processes do not synchronize.
#[expect(clippy::disallowed_types, reason = "its randomness is what is wanted here; nothing is iterated")]
pub(crate) fn or_own(seed: Option<u64>) -> u64 {
    use std::hash::{BuildHasher, Hasher};
    let own = || std::collections::hash_map::RandomState::new().build_hasher().finish();
    seed.unwrap_or_else(own)
}
