#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]
// The README links to items of these features.
#![cfg_attr(not(feature = "tokio"), allow(rustdoc::broken_intra_doc_links))]

mod accrual;
mod adaptive;
mod classical;
mod config;
mod detector;
mod error;
mod event;
pub mod handle;
mod heartbeat;
mod intervals;
pub mod manual;
mod method;
mod monitor;
mod phi;
mod quality;
mod schedule;
pub mod tail;
mod traffic;
mod watcher;
mod wheel;

#[cfg(feature = "tokio")]
mod clock;
#[cfg(feature = "tokio")]
mod driver;
#[cfg(feature = "tokio")]
mod observed;
pub mod trace;

/// The detection algorithms, and the trait for your own.
pub mod algorithm {
    pub use crate::adaptive::Adaptive;
    pub use crate::classical::{Bertier, Chen, Fixed, Longest};
    pub use crate::detector::{Beat, Custom, Detector};
    pub use crate::method::{AnyDetector, Method};
    // Some rustdoc versions index the aliases of a re-export only, not those of its item.
    #[doc(alias("phi accrual"))]
    pub use crate::phi::Phi;
    pub use crate::phi::{Model, PhiConfig};
}

/// The heartbeat format, and the inputs and outputs of a [`Watcher`] and a [`Monitor`].
pub mod protocol {
    pub use quorate_core::Core;

    #[cfg(feature = "tokio")]
    #[cfg_attr(docsrs, doc(cfg(feature = "tokio")))]
    pub use crate::driver::HEARTBEAT_PROTOCOL;
    pub use crate::event::{Input, Output};
    pub use crate::heartbeat::{Heartbeat, Place};
    pub use crate::monitor::Heard;
}

pub use accrual::PhiAccrual;
pub use config::{Aim, Config};
#[cfg(feature = "tokio")]
#[cfg_attr(docsrs, doc(cfg(feature = "tokio")))]
pub use driver::{DetectorStatus, Events, FailureDetector};
pub use error::Error;
pub use event::{Event, Status, Trust};
pub use monitor::Monitor;
#[cfg(feature = "tokio")]
#[cfg_attr(docsrs, doc(cfg(feature = "tokio")))]
pub use observed::Observed;
pub use quality::{Estimate, Quality};
pub use quorate_core::{BootId, Checkable, Liveness, NodeId, Time};
#[cfg(feature = "tokio")]
#[cfg_attr(docsrs, doc(cfg(feature = "tokio")))]
pub use quorate_driver::Handle;
pub use watcher::Watcher;
