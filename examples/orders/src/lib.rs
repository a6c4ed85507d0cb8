//! The orders example.
