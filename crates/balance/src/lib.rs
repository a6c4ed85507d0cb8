//! Load balancing over any backend type: round robin, smooth weighted round robin, least requests, power of two
//! choices, peak EWMA and session affinity, with health checks, slow start, draining and zone preference.
//!
//! ```
//! use quorate_balance::{Backend, Balancer, Policy};
//!
//! let balancer = Balancer::new(Policy::LeastRequests)?;
//! balancer.update([Backend::new("10.0.0.1:80").with_weight(2), Backend::new("10.0.0.2:80")])?;
//!
//! let mut pick = balancer.pick()?;
//! println!("sending to {}", pick.value());
//! pick.success();
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! | To | Use |
//! |---|---|
//! | Call an HTTP or gRPC service, with discovery and retries | `Client` (feature `client`) |
//! | Choose an algorithm | [`Policy`] |
//! | Set zones, slow start and outlier detection | [`Config`] |
//! | Run active health checks | [`Balancer::with_health_check`] |
//! | Follow service discovery | [`Balancer::follow`] |
//! | Retry on another backend | [`Balancer::pick_untried`] |
//! | Keep a session on one backend | [`Balancer::pick_by_key`] |
//! | Take a backend out of service | [`Balancer::drain`] |
//! | Balance tower services | `Balance` (feature `tower`) |
//!
//! # Features
//!
//! | Feature | Default | Enables |
//! |---|---|---|
//! | `client` | no | `Client`, an HTTP and gRPC client |
//! | `reqwest`, `tonic` | no | `Client` with reqwest's types, and its errors as the source of tonic's `Status` |
//! | `http` | no | `StreamingBalance`, whose HTTP requests count until the response body ends |
//! | `serde` | no | `Deserialize` for [`Config`] and [`Policy`] |
//! | `tower` | no | `Balance`, a tower service |

#![cfg_attr(docsrs, feature(doc_cfg))]

mod affinity;
mod backend;
mod balancer;
#[cfg(feature = "client")]
pub mod client;
mod config;
mod error;
mod ewma;
mod in_flight;
mod pick;
mod registry;
mod results;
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
#[cfg(feature = "http")]
pub use quorate_resilience::http_middleware::GuardedBody;
pub use quorate_resilience::{CheckConfig, OutlierConfig, Rate};
pub use quorate_ring::KeyHash;
#[cfg(feature = "tower")]
pub use service::{Balance, ResponseFuture};
#[cfg(feature = "http")]
pub use service::{StreamingBalance, StreamingFuture};
pub use tried::Tried;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

#[cfg(doctest)]
#[doc = include_str!("../docs/configuration.md")]
struct Configuration;

#[cfg(doctest)]
#[doc = include_str!("../docs/tower.md")]
struct Tower;
