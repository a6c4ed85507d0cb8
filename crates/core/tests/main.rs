//! The integration tests, linked as one binary. A new test file needs a `mod` line here.

mod backoff;
mod config;
mod frozen;
mod identity;
mod internal;
mod laws;
mod wire;
