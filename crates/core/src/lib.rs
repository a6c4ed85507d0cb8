#![doc = include_str!("../README.md")]
#![no_std]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

#[cfg(feature = "alloc")]
extern crate alloc;
#[cfg(any(feature = "durable", feature = "schema", feature = "scratch"))]
extern crate std;

mod backoff;
mod cluster_name;
#[cfg(feature = "alloc")]
#[cfg_attr(docsrs, doc(cfg(feature = "alloc")))]
pub mod config;
mod fingerprint;
mod identity;
#[cfg(feature = "serde")]
mod identity_serde;
#[doc(hidden)]
pub mod internal;
mod liveness;
pub mod manual;
mod outcome;
#[cfg(feature = "alloc")]
mod placement;
mod protocol;
mod rng;
#[doc(hidden)]
pub mod schema;
#[cfg(feature = "alloc")]
#[cfg_attr(docsrs, doc(cfg(feature = "alloc")))]
pub mod seed;
#[cfg(feature = "alloc")]
#[doc(hidden)]
pub mod svg;
#[doc(hidden)]
pub mod text;
mod time;
pub mod wire;

pub use backoff::{Backoff, Jitter};
#[cfg(feature = "alloc")]
#[cfg_attr(docsrs, doc(cfg(feature = "alloc")))]
#[doc(inline)]
pub use config::{Checkable, InvalidConfig};
pub use fingerprint::Fingerprint;
// Some rustdoc versions index the aliases of a re-export only, not those of its item.
#[doc(alias("incarnation"))]
pub use identity::BootId;
pub use identity::{ClusterId, NodeId, StoreId};
pub use liveness::{Liveness, Trusting};
pub use outcome::{HasOutcome, Outcome};
#[cfg(feature = "alloc")]
#[cfg_attr(docsrs, doc(cfg(feature = "alloc")))]
pub use placement::Placement;
#[doc(alias("sans-IO"))]
pub use protocol::Core;
pub use rng::Rng;
#[doc(inline)]
pub use schema::Schema;
pub use text::ParseIdError;
pub use time::Time;
