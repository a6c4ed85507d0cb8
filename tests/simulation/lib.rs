//! The Raft simulation: its hosts, clients and operator, and the invariants that it checks.
#![forbid(unsafe_code)]

pub mod invariants;
pub mod raft;

/// The front page's example is compiled and run with the other doc tests.
#[cfg(doctest)]
#[doc = include_str!("../../README.md")]
struct FrontPage;
