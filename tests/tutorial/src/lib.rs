//! Runs the programs of the transport tutorial as doc tests.
#![doc(test(attr(allow(unused), deny(deprecated_in_future))))]

#[cfg(doctest)]
#[doc = include_str!("../../../crates/transport/docs/tutorial.md")]
struct Tutorial;
