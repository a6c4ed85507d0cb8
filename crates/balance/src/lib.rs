//! The balance crate.
