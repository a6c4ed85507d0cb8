//! The replicated state machines: the metadata group's, and that of each range.

mod compat;
pub(crate) mod machine;
pub(crate) mod metadata;
pub(crate) mod range;
