//! The discovery crate.
