//! The tests that cover several replication styles, linked as one binary. A new test file needs a `mod` line
//! here.

#[cfg(all(feature = "driver", feature = "redb"))]
mod files;
#[cfg(feature = "driver")]
mod leaders_driver;
mod leaders_wire;
#[cfg(feature = "driver")]
mod uptime;
