//! The pages under `docs/`.

#[doc = include_str!("../docs/design.md")]
pub mod design {}

#[doc = include_str!("../docs/reports.md")]
pub mod reports {}
