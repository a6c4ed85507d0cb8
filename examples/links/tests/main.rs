//! The tests of the link service, linked as one binary.

#![expect(clippy::unwrap_used, reason = "a test helper panics as its test would")]

mod chapter;
#[cfg(unix)]
mod rollout;
