#![cfg_attr(all(feature = "driver", feature = "wal", feature = "typed"), doc = include_str!("../README.md"))]
#![cfg_attr(
    not(all(feature = "driver", feature = "wal", feature = "typed")),
    doc = "Raft consensus. Build the documentation with the default features to get the guide."
)]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

// The layers, from the bottom. Each imports only those before it.
mod types;

pub mod storage;

pub mod engine;

#[cfg(feature = "driver")]
mod node;

#[cfg(all(feature = "driver", feature = "typed"))]
#[cfg_attr(docsrs, doc(cfg(all(feature = "driver", feature = "typed"))))]
pub mod client;

#[cfg(all(feature = "driver", feature = "typed"))]
#[cfg_attr(docsrs, doc(cfg(all(feature = "driver", feature = "typed"))))]
pub mod coordination;

// Public modules that draw on those layers.
pub mod conformance;
#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
pub mod feed;
pub mod handle;
#[cfg(all(feature = "driver", feature = "wal", feature = "typed"))]
pub mod manual;
pub mod members;
pub mod session;
#[doc(hidden)]
pub mod simulation;
pub mod status;

#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
pub use node::{links, recovery};
#[doc(hidden)]
pub use types::wire;
pub use types::{config, error, seed, state_machine};

#[doc(inline)]
pub use config::Config;
#[doc(inline)]
pub use error::{ProposeError, ReadError};
// Some rustdoc versions index the aliases of a re-export only, not those of its item.
#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
#[doc(alias("consensus"))]
pub use node::Node;
pub use quorate_core::NodeId;
#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
pub use quorate_driver::Handle;
#[cfg(feature = "driver")]
#[cfg_attr(docsrs, doc(cfg(feature = "driver")))]
#[doc(inline)]
pub use quorate_driver::init::{InitError, Initialized, init};
#[doc(inline)]
pub use seed::Seed;
#[cfg(feature = "typed")]
#[cfg_attr(docsrs, doc(cfg(feature = "typed")))]
#[doc(inline)]
pub use state_machine::SerdeStateMachine;
#[doc(inline)]
pub use state_machine::{ApplyContext, StateMachine};
#[cfg(feature = "wal")]
#[cfg_attr(docsrs, doc(cfg(feature = "wal")))]
#[doc(inline)]
pub use storage::Log;
