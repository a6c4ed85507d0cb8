//! The integration tests, linked as one binary. A new test file needs a `mod` line here.

mod drain;
mod event_loop;
#[cfg(feature = "task")]
mod handle;
#[cfg(feature = "transport")]
mod network;
mod probe;
#[cfg(feature = "shared-writer")]
mod shared_writer;
mod storage;
