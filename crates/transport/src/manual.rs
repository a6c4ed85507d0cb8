//! How to write a transport, and the design of the crate.

#[doc = include_str!("../docs/design.md")]
pub mod design {}

#[cfg_attr(any(not(doctest), all(feature = "channel", feature = "conformance")), doc = include_str!("../docs/tutorial.md"))]
pub mod tutorial {}
