#![doc = include_str!("../README.md")]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod catalog;
mod codec;
mod error;
#[cfg(feature = "tokio")]
pub mod executor;
pub mod hot_spots;
mod map;
mod partition;
mod plan;
pub mod planner;
mod redirect;
#[cfg(feature = "tokio")]
pub mod router;
mod step;

pub use catalog::{Catalog, Command, Progress};
pub use error::{BoxError, Error};
pub use map::{Delta, PartitionMap};
pub use partition::{Partition, PartitionId, Scheme};
pub use plan::{Operation, Plan};
pub use quorate_core::{ClusterId, NodeId};
pub use quorate_ring::{Location, Slots};
pub use redirect::Redirect;
pub use step::Step;
