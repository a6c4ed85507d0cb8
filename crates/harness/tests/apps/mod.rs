//! Three applications. Each takes the bug to inject as a constant, which is `NONE` for the correct one.

pub(crate) mod bank;
pub(crate) mod locks;
pub(crate) mod scheduler;

pub(crate) const NONE: u8 = 0;
