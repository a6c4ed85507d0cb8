//! The pages of the manual.

#[doc = include_str!("../docs/choosing.md")]
///
#[doc = include_str!("../docs/detector_curves.svg")]
pub mod choosing {}

#[doc = include_str!("../docs/design.md")]
pub mod design {}
