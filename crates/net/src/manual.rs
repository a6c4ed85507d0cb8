//! The pages of the manual.

#[doc = include_str!("../docs/design.md")]
pub mod design {}

#[doc = include_str!("../FORMAT.md")]
pub mod format {}

#[cfg_attr(feature = "tls", doc = include_str!("../docs/operations.md"))]
#[cfg_attr(
    not(feature = "tls"),
    doc = "Operating an endpoint. Enable the `tls` feature to render this page."
)]
pub mod operations {}
