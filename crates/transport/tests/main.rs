//! The integration tests, linked as one binary. A new test file needs a `mod` line here.

#[cfg(feature = "memory")]
mod addresses;
#[cfg(feature = "conformance")]
mod support;

#[cfg(feature = "conformance")]
mod breaches;
#[cfg(all(feature = "channel", feature = "conformance"))]
mod channel;
#[cfg(feature = "conformance")]
mod conformance;
#[cfg(all(feature = "conformance", feature = "faulty"))]
mod faulty;
mod laws;
#[cfg(feature = "memory")]
mod memory;
#[cfg(all(feature = "conformance", feature = "faulty", feature = "metrics", feature = "tracing"))]
mod observed;
#[cfg(feature = "conformance")]
mod report;
#[cfg(all(feature = "memory", feature = "self-describing"))]
mod rpc;
