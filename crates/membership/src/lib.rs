#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod config;
mod error;
pub mod handle;
mod host;
pub mod manual;
mod member;
mod membership;
mod metadata;
mod network;
mod status;
pub mod swim;
mod telemetry;

pub use config::{Config, METADATA_MAX};
pub use error::{Error, SeedError};
pub use member::{Event, Member, Members};
pub use membership::Membership;
pub use metadata::MetadataKey;
pub use network::PROTOCOL;
pub use quorate_core::{Checkable, Liveness, NodeId, Outcome};
pub use quorate_driver::Handle;
pub use status::MembershipStatus;
