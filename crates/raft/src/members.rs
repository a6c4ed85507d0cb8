//! The cluster's member list, and changes to it.

pub use crate::membership::{Change, Member, MemberRole, Members};
