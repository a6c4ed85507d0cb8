pub(crate) mod leaderless;
mod multi_leader;
mod single_leader;
