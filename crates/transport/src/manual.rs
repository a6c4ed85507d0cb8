//! How to write a transport, and the design of the crate.

#[doc = include_str!("../docs/design.md")]
pub mod design {}

// Its programs need the facade and axum, so `tests/tutorial` in the repository runs them.
#[cfg_attr(not(doctest), doc = include_str!("../docs/tutorial.md"))]
pub mod tutorial {}
