//! The integration tests, linked as one binary. A new test file needs a `mod` line here.

mod conformance;
mod reconcile;
