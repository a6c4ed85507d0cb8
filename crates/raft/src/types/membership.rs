//! Cluster membership: the replicated configuration, requests to change it, and the member list.

mod change;
mod configuration;
mod list;
mod plan;

pub use change::Change;
pub(crate) use change::is_valid_address;
pub(crate) use configuration::{Configuration, Goal, MemberRecord, Revision, VoterAddresses, Voters};
pub use list::{Member, MemberRole, Members};
pub(crate) use list::{Replica, Report};
