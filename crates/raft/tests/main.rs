//! The integration tests, linked as one binary. A new test file needs a `mod` line here.

mod conformance;
mod core;
#[cfg(feature = "driver")]
mod driver;
mod model;
mod regressions;
mod scripts;
mod wire;
