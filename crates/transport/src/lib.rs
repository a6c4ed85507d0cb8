//! One-way messages and request/response (RPC) between cluster nodes, with deadlines, priorities and backpressure.
//!
//! Requires Rust 1.85. With `QUORATE` set to the path of a checkout of the repository:
//!
//! ```sh
//! cargo add quorate-transport --path "$QUORATE/crates/transport"
//! cargo add async-trait
//! cargo add tokio --features macros,rt-multi-thread
//! ```
//!
//! Send a [`Message`] through a [`Transport`] and receive it in a [`Handler`], or use `Rpc` for calls with serde types.
//! Delivery is at most once, and a [`CallError`] says whether a retry is safe. [`Transport`] documents the full
//! contract. For TCP, TLS and QUIC, use the `quorate-net` crate.
//!
//! # Example
//!
#![doc = concat!("```\n", include_str!("../examples/hello_transport.rs"), "```")]
//!
//! # Features
//!
//! | Feature | Enables |
//! |---|---|
//! | `memory` (default) | `MemoryNetwork`, with controllable partitions and restarts |
//! | `bincode` (default), `postcard` | The serde codecs `Bincode` and `Postcard`; `Rpc` needs the first |
//! | `self-describing` | `SelfDescribing`, a codec for stored values whose types change |
//! | `codec` | Only the `Codec` trait |
//! | `channel` | `ChannelTransport`, a transport over a message broker |
//! | `faulty` | `Faulty`, for fault injection |
//! | `metrics`, `tracing` | `Metered` and `Traced` |
//! | `letter` | `Letter`, the envelope for in-process transports |
//! | `conformance` | The test kit for transport implementations |
//!
//! The crate's `README.md` lists the limits, `docs/tutorial.md` shows how to write a transport, and
//! `docs/design.md` explains the design.
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod address;
mod body;
mod error;
mod events;
mod handler;
mod message;
mod registry;
mod transport;

pub use address::AddressError;
pub use body::Body;
// Some rustdoc versions index the aliases of a re-export only, not those of its item.
#[doc(alias("authentication", "certificate error"))]
pub use error::Mistrust;
pub use error::{CallError, Reason, Refusal, RegisterError, SendError, Status, StatusCode};
pub use events::{PeerEvent, PeerEventSender, PeerEvents};
pub use handler::{Handler, Incoming};
pub use message::{Lane, Message, NodeIdentity, ProtocolId};
pub use quorate_core::{BootId, ClusterId, NodeId, Outcome};
pub use registry::{Registration, Registry};
pub use transport::{BODY_MAX_LEAST, Transport};

#[cfg(feature = "codec")]
#[cfg_attr(docsrs, doc(cfg(feature = "codec")))]
mod codec;
#[cfg(feature = "bincode")]
#[cfg_attr(docsrs, doc(cfg(feature = "bincode")))]
pub use codec::Bincode;
#[cfg(feature = "codec")]
#[cfg_attr(docsrs, doc(cfg(feature = "codec")))]
pub use codec::{Codec, CodecError};

#[cfg(feature = "postcard")]
#[cfg_attr(docsrs, doc(cfg(feature = "postcard")))]
pub use codec::Postcard;
#[cfg(feature = "self-describing")]
#[cfg_attr(docsrs, doc(cfg(feature = "self-describing")))]
pub use codec::SelfDescribing;

#[cfg(feature = "bincode")]
#[cfg_attr(docsrs, doc(cfg(feature = "bincode")))]
mod rpc;
#[cfg(feature = "bincode")]
#[cfg_attr(docsrs, doc(cfg(feature = "bincode")))]
pub use rpc::{Rpc, RpcError};

#[cfg(feature = "letter")]
#[cfg_attr(docsrs, doc(cfg(feature = "letter")))]
mod letter;
#[cfg(feature = "letter")]
#[cfg_attr(docsrs, doc(cfg(feature = "letter")))]
#[doc(alias("envelope"))]
pub use letter::Letter;
#[cfg(feature = "letter")]
#[cfg_attr(docsrs, doc(cfg(feature = "letter")))]
pub use letter::{Answered, Reply};

#[cfg(feature = "memory")]
#[cfg_attr(docsrs, doc(cfg(feature = "memory")))]
mod memory;
#[cfg(feature = "memory")]
#[cfg_attr(docsrs, doc(cfg(feature = "memory")))]
pub use memory::{MemoryConfig, MemoryNetwork, MemoryTransport};

#[cfg(feature = "faulty")]
#[cfg_attr(docsrs, doc(cfg(feature = "faulty")))]
mod faulty;
#[cfg(feature = "faulty")]
#[cfg_attr(docsrs, doc(cfg(feature = "faulty")))]
pub use faulty::{Cut, FaultCounts, Faults, Faulty, FaultyConfig, LinkQueue};

#[cfg(feature = "metrics")]
#[cfg_attr(docsrs, doc(cfg(feature = "metrics")))]
mod metered;
#[cfg(feature = "metrics")]
#[cfg_attr(docsrs, doc(cfg(feature = "metrics")))]
pub use metered::Metered;

#[cfg(feature = "tracing")]
#[cfg_attr(docsrs, doc(cfg(feature = "tracing")))]
mod traced;
#[cfg(feature = "tracing")]
#[cfg_attr(docsrs, doc(cfg(feature = "tracing")))]
pub use traced::Traced;

#[cfg(feature = "channel")]
#[cfg_attr(docsrs, doc(cfg(feature = "channel")))]
pub mod channel;

#[cfg(feature = "conformance")]
#[cfg_attr(docsrs, doc(cfg(feature = "conformance")))]
pub mod conformance;

#[cfg(all(doctest, feature = "bincode", feature = "memory"))]
#[doc = include_str!("../README.md")]
struct Readme;

#[cfg(all(doctest, feature = "channel", feature = "conformance"))]
#[doc = include_str!("../docs/tutorial.md")]
struct Tutorial;
