//! How to choose a placement, and the design of the placements.

#[doc = include_str!("../docs/choosing.md")]
pub mod choosing {}

#[doc = include_str!("../docs/design.md")]
///
/// <style>.docblock img { display: none }</style>
///
#[doc = include_str!("../docs/ring_picture.svg")]
pub mod design {}
