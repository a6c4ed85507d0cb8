//! The integration tests, in one binary.

mod handle;
mod protocol;
mod simulation;
mod tcp;
