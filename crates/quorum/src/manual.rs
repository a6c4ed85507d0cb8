//! Data types, consistency, operations, design and testing.

#[cfg_attr(any(not(doctest), feature = "typed"), doc = include_str!("../docs/data-types.md"))]
pub mod data_types {}

#[doc = include_str!("../docs/consistency.md")]
pub mod consistency {}

#[doc = include_str!("../docs/design.md")]
pub mod design {}

#[cfg_attr(any(not(doctest), all(feature = "driver", feature = "redb")), doc = include_str!("../docs/operations.md"))]
pub mod operations {}
