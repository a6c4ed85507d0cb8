//! The integration tests, linked as one binary. A new test file needs a `mod` line here.

#[cfg(all(feature = "driver", feature = "wal", feature = "typed"))]
mod application;
#[cfg(all(feature = "driver", feature = "typed"))]
mod auto_traits;
mod catalogue;
#[cfg(all(feature = "driver", feature = "typed"))]
mod clients;
mod conformance;
#[cfg(all(feature = "driver", feature = "wal", feature = "typed"))]
mod conversion;
#[cfg(all(feature = "driver", feature = "typed"))]
mod coordination;
mod core;
#[cfg(all(feature = "driver", feature = "typed"))]
mod decoding;
#[cfg(feature = "driver")]
mod driver;
mod engines;
#[cfg(all(feature = "driver", feature = "wal"))]
mod files;
#[cfg(all(feature = "driver", feature = "wal", feature = "typed"))]
mod group;
#[cfg(all(feature = "driver", feature = "wal", feature = "typed"))]
mod large_state;
mod layers;
mod model;
#[cfg(feature = "driver")]
mod operations;
mod regressions;
#[cfg(all(feature = "driver", feature = "wal", feature = "typed"))]
mod repair;
mod scripts;
#[cfg(all(feature = "driver", feature = "wal", feature = "typed"))]
mod sessions;
#[cfg(feature = "driver")]
mod sleep;
mod wire;
