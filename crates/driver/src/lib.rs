#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]

mod builder;
mod driver;
mod error;
mod event_loop;
mod host;
mod inbox;
mod storage;

pub use builder::Builder;
pub use driver::Driver;
pub use error::{Error, StopReason};
pub use host::{Context, Host};
pub use inbox::Inbox;
pub use quorate_core::{Core, Outcome, Time};
pub use storage::Storage;
