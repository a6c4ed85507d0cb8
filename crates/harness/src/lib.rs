#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod error;
mod harness;
mod history;
mod journal;
mod machine;
pub mod manual;
mod panics;
mod plan;
#[cfg(feature = "sharded")]
mod ranges;
mod release;
mod replay;
mod replicas;
mod report;
mod run;
mod search;
mod service;
mod upgrade;

pub use error::Error;
pub use harness::Harness;
pub use machine::Machine;
pub use quorate_core::Rng;
pub use quorate_raft as raft;
pub use quorate_sim::driver::Boot;
pub use quorate_sim::seeds::Summary;
#[cfg(feature = "sharded")]
#[cfg_attr(docsrs, doc(cfg(feature = "sharded")))]
pub use ranges::{RangeCommand, Ranges, TestShard};
pub use report::Report;
pub use service::{Service, ServiceError};
