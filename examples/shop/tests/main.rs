//! The shop's tests, linked as one binary.

#![expect(clippy::unwrap_used, reason = "a test helper panics as its test would")]

#[cfg(unix)]
mod processes;
mod routes;
