//! The cross-crate tests, linked as one binary. A new test file needs a `mod` line here.

mod handles;
mod pictures;
#[path = "sim/raft.rs"]
mod raft_simulation;

mod ids;
mod seeded;
