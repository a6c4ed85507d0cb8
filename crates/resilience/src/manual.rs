//! HTTP services, distributed rate limits, configuration files, testing and design.

#[cfg_attr(any(not(doctest), feature = "serde"), doc = include_str!("../docs/configuration.md"))]
pub mod configuration {}

#[doc = include_str!("../docs/design.md")]
pub mod design {}

#[cfg_attr(any(not(doctest), feature = "distributed"), doc = include_str!("../docs/distributed.md"))]
pub mod distributed {}

#[cfg_attr(any(not(doctest), feature = "http"), doc = include_str!("../docs/http.md"))]
pub mod http {}

#[doc = include_str!("../docs/testing.md")]
pub mod testing {}
