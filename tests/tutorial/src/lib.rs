//! Runs the programs of the transport tutorial as doc tests.

#[cfg(doctest)]
#[doc = include_str!("../../../crates/transport/docs/tutorial.md")]
struct Tutorial;
