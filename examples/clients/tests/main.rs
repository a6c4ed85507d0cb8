//! The clients against servers on loopback.

#![allow(clippy::unwrap_used, reason = "the helpers are test code too")]

mod balanced;
mod bodies;
mod grpc;
mod layer;
mod outages;
mod support;
