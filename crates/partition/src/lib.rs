//! Range and hash-slot partitioning (sharding) with live rebalancing: a versioned map, a router, a planner, hot spot
//! detection and a resumable executor. The application stores and copies the data.
//!
//! ```
//! use quorate_partition::PartitionMap;
//! use quorate_partition::planner::Planner;
//!
//! let mut map = PartitionMap::ranges([1])?;
//! map.split(map.lookup(b"m").id(), b"m")?;
//! let plan = Planner::new(1).nodes([1, 2]).plan(&map)?;
//! assert_eq!(plan.operations()[0].to_string(), "move p2 from node 1 to node 2");
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! | Task | Type |
//! |---|---|
//! | Find the partitions of a key or a scan | [`PartitionMap`] |
//! | Keep a copy of the map current | [`Delta`] |
//! | Refuse a stale request | [`Partition::check`], [`Redirect`] |
//! | Send a request to the owner | `router::Router` |
//! | Decide where to split | [`hot_spots::Detector`] |
//! | Add, drain or balance nodes | [`planner::Planner`], [`Plan`] |
//! | Store the map and a plan's progress | [`Catalog`] |
//! | Carry out a plan | `executor::Executor` |
//!
//! The default feature `tokio` enables the router and the executor. The rest does no I/O and reads no clock.

#![cfg_attr(docsrs, feature(doc_cfg))]

mod catalog;
mod codec;
mod error;
#[cfg(feature = "tokio")]
#[cfg_attr(docsrs, doc(cfg(feature = "tokio")))]
pub mod executor;
pub mod hot_spots;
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
pub use quorate_ring::{Location, Slots};
pub use redirect::Redirect;
pub use step::Step;

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;
