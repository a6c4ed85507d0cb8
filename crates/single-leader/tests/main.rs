//! The integration tests, linked as one binary. A new test file needs a `mod` line here.

#[path = "../../storage/tests/support/world.rs"]
mod world;

mod groups;
mod turns;
