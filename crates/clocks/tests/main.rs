//! The integration tests, linked as one binary. A new test file needs a `mod` line here.

mod support;

mod causal;
mod causality;
mod departures;
mod formats;
mod frozen;
mod guide;
mod hostile;
#[cfg(feature = "std")]
mod hybrid;
mod laws;
#[cfg(feature = "std")]
mod regressions;
#[cfg(feature = "std")]
mod sources;
mod stamps;
#[cfg(feature = "std")]
mod stored;
