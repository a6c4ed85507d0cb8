//! The integration tests, linked as one binary. A new test file needs a `mod` line here.

#[cfg(feature = "driver")]
#[path = "../../storage/tests/support/crashing.rs"]
mod crashing;
#[path = "../../storage/tests/support/world.rs"]
mod world;

mod groups;
