//! Rolling upgrades from the release (the tests), and throughput beside it (the program).

#[cfg(test)]
mod leaderless;

#[cfg(test)]
mod multi_leader;

#[cfg(test)]
mod single_leader;

fn main() {}
