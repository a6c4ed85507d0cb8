#![cfg_attr(feature = "driver", doc = include_str!("../README.md"))]
#![cfg_attr(not(feature = "driver"), doc = "Multi-leader (active-active) key-value replication.")]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod apply;
mod audit;
mod batch;
mod catch_up;
pub mod config;
mod conflicts;
mod context;
mod entry;
mod epochs;
mod error;
mod evict;
mod evicted;
pub mod handle;
mod horizon;
mod index;
mod io;
mod jobs;
mod knowledge;
pub mod manual;
mod message;
mod metadata;
mod node;
mod origins;
mod oversized;
mod place;
pub mod protocol;
mod prune;
mod pull;
mod purpose;
mod record;
mod recovery;
mod repair;
mod resend;
mod rewrite;
mod roster;
mod scope;
mod seen;
mod serve;
#[cfg(feature = "driver")]
mod site;
mod stability;
mod stamp;
mod status;
mod upgrade;
mod version;

pub use config::Config;
pub use conflicts::{Conflicts, ResolveFn};
pub use error::Error;
pub use io::Event;
pub use metadata::change_conflicts;
pub use quorate_core::HasOutcome;
#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
pub use quorate_driver::Handle;
pub use quorate_storage as storage;
pub use scope::Scope;
pub use seen::{Context, Seen};
#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
pub use site::{MULTI_LEADER_PROTOCOL, Site};
pub use status::{Lag, Status};
pub use version::Version;
