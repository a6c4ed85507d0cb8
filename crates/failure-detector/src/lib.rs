#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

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

pub use adaptive::Adaptive;
pub use classical::{Bertier, Chen, Fixed, Longest};
pub use config::{Aim, Config};
pub use detector::{Beat, Custom, Detector};
pub use error::Error;
pub use event::{Event, Input, Output, Status, Trust};
pub use heartbeat::{Heartbeat, Place};
pub use method::{AnyDetector, Method};
pub use monitor::{Heard, Monitor};
pub use phi::{Model, Phi, PhiConfig};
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
