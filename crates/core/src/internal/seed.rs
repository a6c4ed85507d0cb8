//! The syntax and the defaults that Raft's `Seed` and the leaderless store's `Seed` have in common.
//!
//! The two types stay apart, because each has public fields that the other's config files must reject.

use core::time::Duration;

/// Splits a list of names or addresses at commas and white space. It drops the quotes and byte order marks
/// that environment files leave around them.
pub fn split_addresses(list: &str) -> impl Iterator<Item = &str> {
    list.split(|letter: char| letter == ',' || letter.is_whitespace())
        .map(|address| address.trim_matches(['"', '\'', '\u{feff}']))
        .filter(|address| !address.is_empty())
}

/// The default of `Seed::size`.
pub const SIZE: usize = 3;
/// The default of `Seed::stale_max`.
pub const STALE_MAX: Duration = Duration::from_secs(30);
/// The default of `Seed::interval`.
pub const INTERVAL: Duration = Duration::from_secs(1);
