//! The integration tests, linked as one binary. A new test file needs a `mod` line here.

mod catalogue;
mod conformance;
#[cfg(all(feature = "driver", feature = "typed"))]
mod coordination;
mod core;
#[cfg(feature = "driver")]
mod driver;
mod model;
#[cfg(feature = "driver")]
mod operations;
mod regressions;
mod scripts;
mod wire;
