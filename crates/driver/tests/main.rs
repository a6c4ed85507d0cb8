//! The integration tests, linked as one binary. A new test file needs a `mod` line here.

mod drain;
mod event_loop;
mod handle;
#[cfg(feature = "transport")]
mod init;
#[cfg(feature = "transport")]
mod network;
mod parallel;
mod probe;
mod shared_writer;
mod storage;
