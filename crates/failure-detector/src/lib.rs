//! Heartbeat failure detectors: phi accrual, Chen, Bertier, fixed timeouts and a self-tuning default.
//!
//! Requires Rust 1.85. With `QUORATE` set to the path of a checkout of the repository:
//!
//! ```sh
//! cargo add quorate-failure-detector --path "$QUORATE/crates/failure-detector"
//! ```
//!
//! ```
//! use std::time::Duration;
//! use quorate_failure_detector::{BootId, Config, Monitor, Time};
//!
//! fn main() -> Result<(), quorate_failure_detector::Error> {
//!     // Target one false positive ("mistake") per hour, with a heartbeat every 100 ms.
//!     let config = Config::for_mistakes_per_hour(1.0).every(Duration::from_millis(100));
//!     let mut peer = Monitor::new(&config, Time::ZERO)?;
//!
//!     // The peer numbers its heartbeats and picks a new boot ID each time it starts.
//!     // With a real clock, the time is `Time::ZERO + start.elapsed()`.
//!     for seq in 1..=600 {
//!         peer.heartbeat(Time::from_millis(seq * 100), BootId::new(1), seq);
//!     }
//!     assert!(!peer.is_suspected(Time::from_millis(60_100)));
//!     assert!(peer.is_suspected(Time::from_millis(65_000)));
//!     Ok(())
//! }
//! ```
//!
//! | Task | Type |
//! |---|---|
//! | Plain phi accrual for one peer, on `Instant` | [`PhiAccrual`] |
//! | Watch peers over a transport on Tokio | `FailureDetector` |
//! | Watch many peers from your own event loop (sans-IO) | [`Watcher`] |
//! | Watch one peer with your own heartbeats | [`Monitor`] |
//! | Use only an algorithm | [`Adaptive`], [`Phi`] or another [`Detector`] |
//! | Set a target and check the result | [`Config`], [`Quality`] |
//!
//! The [`choosing`] guide covers tuning. A suspected peer may be alive, so do not use suspicion for fencing.
//!
//! # Features
//!
//! - `tokio`: the `FailureDetector` driver and the `Observed` transport wrapper.
//! - `trace` (default): recording, generating and replaying heartbeat traces.
//!
//! The crate's `README.md` lists limits and guarantees, and `docs/design.md` explains the design.

#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod accrual;
mod adaptive;
mod classical;
mod config;
mod detector;
mod error;
mod event;
mod heartbeat;
mod intervals;
mod method;
mod monitor;
mod phi;
mod quality;
mod schedule;
pub mod tail;
mod traffic;
mod watcher;
mod wheel;

pub use accrual::PhiAccrual;
pub use adaptive::Adaptive;
pub use classical::{Bertier, Chen, Fixed, Longest};
pub use config::{Aim, Config};
pub use detector::{Beat, Custom, Detector};
pub use error::Error;
pub use event::{Event, Input, Output, Status, Trust};
pub use heartbeat::{Heartbeat, Place};
pub use method::{AnyDetector, Method};
pub use monitor::{Heard, Monitor};
// Some rustdoc versions index the aliases of a re-export only, not those of its item.
#[doc(alias("phi accrual"))]
pub use phi::Phi;
pub use phi::{Model, PhiConfig};
pub use quality::{Estimate, Quality};
pub use quorate_core::{BootId, Core, Fingerprint, Liveness, NodeId, Outcome, Rng, Time};
pub use watcher::Watcher;

#[doc = include_str!("../docs/choosing.md")]
///
#[doc = include_str!("../docs/detector_curves.svg")]
pub mod choosing {}

#[cfg(feature = "tokio")]
mod clock;
#[cfg(feature = "tokio")]
mod driver;
#[cfg(feature = "tokio")]
#[cfg_attr(docsrs, doc(cfg(feature = "tokio")))]
pub use driver::{Events, FailureDetector, HEARTBEAT_PROTOCOL};
#[cfg(feature = "tokio")]
#[cfg_attr(docsrs, doc(cfg(feature = "tokio")))]
mod observed;
#[cfg(feature = "tokio")]
#[cfg_attr(docsrs, doc(cfg(feature = "tokio")))]
pub use observed::Observed;

#[cfg(feature = "trace")]
#[cfg_attr(docsrs, doc(cfg(feature = "trace")))]
pub mod trace;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
