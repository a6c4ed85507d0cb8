//! The cross-crate tests, linked as one binary. A new test file needs a `mod` line here.

mod handles;
mod ids;
mod pictures;
mod raft_simulation;
mod replication;
mod seeded;
mod type_pairs;
