#![cfg_attr(feature = "driver", doc = include_str!("../README.md"))]
#![cfg_attr(not(feature = "driver"), doc = "Single-leader (primary-backup) key-value replication.")]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

pub mod config;
mod context;
mod election;
mod entry;
mod error;
mod followers;
mod format;
pub mod handle;
mod handshake;
mod held;
mod io;
mod log;
pub mod manual;
mod message;
mod metadata;
mod moment;
mod node;
mod outbox;
pub mod protocol;
mod pull;
mod reads;
mod records;
mod recovered;
mod repair;
#[cfg(feature = "driver")]
mod replica;
mod restart;
mod resync;
mod role;
mod settings;
mod status;
mod stored_log;
mod sync_state;
mod tentative;
mod transfer;
mod upgrade;
mod writes;

pub use config::{Acknowledge, Config, Start};
pub use entry::{Change, Epoch, Mark};
pub use error::Error;
pub use io::{Event, Freshness, Promotion};
pub use quorate_core::HasOutcome;
#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
pub use quorate_driver::Handle;
pub use quorate_storage as storage;
#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
pub use replica::{Replica, SINGLE_LEADER_PROTOCOL};
pub use status::{Lag, Status};
