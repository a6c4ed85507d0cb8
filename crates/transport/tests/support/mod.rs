//! Transports over the in-memory network for the conformance kit.

pub(crate) mod broken;
#[cfg(feature = "faulty")]
pub(crate) mod decorated;
pub(crate) mod plants;
