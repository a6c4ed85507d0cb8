#![doc = include_str!("../README.md")]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod affinity;
mod backend;
mod balancer;
#[cfg(feature = "client")]
pub mod client;
mod config;
mod error;
mod ewma;
pub mod handle;
mod in_flight;
pub mod manual;
mod pick;
mod registry;
mod results;
#[cfg(feature = "http")]
pub mod retry;
mod routes;
mod schedule;
#[cfg(feature = "tower")]
mod service;
mod tasks;
mod tried;

pub use backend::{Backend, BackendState, BackendStatus};
pub use balancer::Balancer;
#[cfg(feature = "client")]
pub use client::Client;
pub use config::{Config, Policy};
pub use error::{Error, NoBackend};
pub use pick::{Drain, Pick};
pub use quorate_driver::Handle;
pub use quorate_resilience::Rate;
pub use quorate_resilience::health::{CheckConfig, OutlierConfig};
#[cfg(feature = "http")]
pub use quorate_resilience::http_middleware::GuardedBody;
pub use quorate_ring::hashing::KeyHash;
#[cfg(feature = "tower")]
pub use service::{Balance, ResponseFuture};
#[cfg(feature = "http")]
pub use service::{StreamingBalance, StreamingFuture};
pub use tried::Tried;
