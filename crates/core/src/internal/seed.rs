//! The syntax, the limits and the defaults of a seed.

use core::time::Duration;

/// Splits a list of names or addresses at commas and white space. It drops the quotes and byte order marks
/// that environment files leave around them.
pub fn split_addresses(list: &str) -> impl Iterator<Item = &str> {
    list.split(|letter: char| letter == ',' || letter.is_whitespace())
        .map(|address| address.trim_matches(['"', '\'', '\u{feff}']))
        .filter(|address| !address.is_empty())
}

/// A new cluster forms from at most this many addresses. Resolvers cut longer answers.
pub const ADDRESSES_MAX: usize = 31;
/// The default of `Seed::size`.
pub const SIZE: usize = 3;
/// The default of `Seed::stale_max`.
pub const STALE_MAX: Duration = Duration::from_secs(30);
/// The default of `Seed::interval`.
pub const INTERVAL: Duration = Duration::from_secs(1);
