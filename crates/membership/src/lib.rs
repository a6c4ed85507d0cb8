//! The membership crate.
