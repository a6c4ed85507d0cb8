//! The integration tests, linked as one binary. A new test file needs a `mod` line here.

mod event_loop;
mod handle;
mod probe;
mod storage;
