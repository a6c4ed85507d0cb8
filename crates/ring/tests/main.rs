//! The integration tests, linked as one binary. A new test file needs a `mod` line here.

mod balance;
mod bounded;
#[cfg(feature = "compat")]
mod compat;
mod examples;
mod golden;
mod hash_ring;
mod laws;
#[cfg(feature = "compat")]
mod originals;
mod replicas;
mod slots;
