//! The cluster's member list, and changes to it.

pub use crate::types::membership::{Change, Member, MemberRole, Members};
