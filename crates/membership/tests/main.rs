//! The integration tests, in one binary.

mod handle;
mod operations;
mod protocol;
mod simulation;
mod tcp;
