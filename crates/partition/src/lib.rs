#![doc = include_str!("../README.md")]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod catalog;
mod codec;
mod error;
#[cfg(feature = "tokio")]
#[cfg_attr(docsrs, doc(cfg(feature = "tokio")))]
pub mod executor;
pub mod handle {
    //! The shared types that report a handle's state, an error's outcome and an invalid config.

    pub use quorate_core::{Checkable, HasOutcome, InvalidConfig, Outcome};
    #[cfg(feature = "tokio")]
    pub use quorate_driver::handle::{Events, Handle, Lagged, Stop, Unhealthy, Watch};
}
pub mod hot_spots;
pub mod manual;
mod map;
mod partition;
mod plan;
pub mod planner;
mod redirect;
#[cfg(feature = "tokio")]
#[cfg_attr(docsrs, doc(cfg(feature = "tokio")))]
pub mod router;
mod step;

pub use catalog::{Catalog, Command, Progress};
pub use error::{BoxError, Error};
pub use map::{Delta, PartitionMap};
pub use partition::{Partition, PartitionId, Scheme};
pub use plan::{Operation, Plan};
pub use quorate_core::{ClusterId, NodeId};
#[cfg(feature = "tokio")]
#[cfg_attr(docsrs, doc(cfg(feature = "tokio")))]
pub use quorate_driver::Handle;
pub use quorate_ring::{Location, Slots};
pub use redirect::Redirect;
pub use step::Step;
