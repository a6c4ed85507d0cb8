//! The integration tests, linked as one binary. A new test file needs a `mod` line here.

#[cfg(feature = "self-describing")]
mod self_describing;
