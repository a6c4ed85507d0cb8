// The first definition of a label wins, so an item whose feature is off links to the table of features.
#![cfg_attr(not(feature = "bincode"), doc = "[`Bincode`]: #features")]
#![cfg_attr(not(feature = "self-describing"), doc = "[`Rpc`]: #features")]
#![cfg_attr(not(feature = "channel"), doc = "[`channel::Config`]: #features")]
#![cfg_attr(not(feature = "channel"), doc = "[`ChannelTransport`]: #features")]
#![cfg_attr(not(feature = "codec"), doc = "[`Codec`]: #features")]
#![cfg_attr(not(feature = "conformance"), doc = "[`conformance`]: #features")]
#![cfg_attr(not(feature = "faulty"), doc = "[`Faulty`]: #features")]
#![cfg_attr(not(feature = "letter"), doc = "[`Letter`]: #features")]
#![cfg_attr(not(feature = "memory"), doc = "[`MemoryNetwork`]: #features")]
#![cfg_attr(not(feature = "metrics"), doc = "[`Metered`]: #features")]
#![cfg_attr(not(feature = "postcard"), doc = "[`Postcard`]: #features")]
#![cfg_attr(not(feature = "self-describing"), doc = "[`SelfDescribing`]: #features")]
#![cfg_attr(not(feature = "tracing"), doc = "[`Traced`]: #features")]
//! [tutorial]: manual::tutorial
//! [design]: manual::design
//! [`backend::Registry`]: backend::Registry
//! [`Bincode`]: codec::Bincode
//! [`Body`]: Body
//! [`channel::Config`]: channel::Config
//! [`ChannelTransport`]: channel::ChannelTransport
//! [`Codec`]: codec::Codec
//! [`conformance`]: conformance
//! [`Faulty`]: faulty::Faulty
//! [`Handler`]: Handler
//! [`Lane`]: Lane
//! [`Letter`]: backend::Letter
//! [`MemoryNetwork`]: MemoryNetwork
//! [`Message`]: Message
//! [`Metered`]: telemetry::Metered
//! [`PeerEvents`]: PeerEvents
//! [`Postcard`]: codec::Postcard
//! [`Rpc`]: Rpc
//! [`SelfDescribing`]: codec::SelfDescribing
//! [`Traced`]: telemetry::Traced
//! [`Transport`]: Transport
//! [`Transport::call`]: Transport::call
//! [`Transport::check_peer_address`]: Transport::check_peer_address
//! [`Transport::dial`]: Transport::dial
//! [`Transport::has_peer_address`]: Transport::has_peer_address
//! [`Transport::remove_peer_address`]: Transport::remove_peer_address
//! [`Transport::resolve_seed`]: Transport::resolve_seed
//! [`Transport::set_peer_address`]: Transport::set_peer_address
//! [`Transport::suspend_peer`]: Transport::suspend_peer
//! [`Transport::try_send`]: Transport::try_send
//! [`quorate-net`]: #repository
//! [`quorate-resilience`]: #repository
//!
#![cfg_attr(any(not(doctest), all(feature = "memory", feature = "self-describing")), doc = include_str!("../README.md"))]
#![doc = "\n<style>a[href='#repository'] { color: inherit !important; pointer-events: none }</style>"]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod access;
mod address;
mod body;
#[cfg(feature = "channel")]
#[cfg_attr(docsrs, doc(cfg(feature = "channel")))]
pub mod channel;
#[cfg(feature = "conformance")]
#[cfg_attr(docsrs, doc(cfg(feature = "conformance")))]
pub mod conformance;
pub mod error;
mod events;
#[cfg(feature = "faulty")]
#[cfg_attr(docsrs, doc(cfg(feature = "faulty")))]
pub mod faulty;
mod handler;
#[cfg(feature = "letter")]
#[cfg_attr(docsrs, doc(cfg(feature = "letter")))]
mod letter;
pub mod manual;
#[cfg(feature = "memory")]
#[cfg_attr(docsrs, doc(cfg(feature = "memory")))]
pub mod memory;
mod message;
#[cfg(feature = "metrics")]
#[cfg_attr(docsrs, doc(cfg(feature = "metrics")))]
mod metered;
mod registry;
#[cfg(feature = "self-describing")]
#[cfg_attr(docsrs, doc(cfg(feature = "self-describing")))]
mod rpc;
mod shared;
#[cfg(feature = "tracing")]
#[cfg_attr(docsrs, doc(cfg(feature = "tracing")))]
mod traced;
mod transport;

/// Parts for implementing [`Transport`]. The [tutorial](manual::tutorial) shows how to use them.
pub mod backend {
    pub use crate::events::PeerEventSender;
    // Some rustdoc versions index the aliases of a re-export only, not those of its item.
    #[cfg(feature = "letter")]
    #[cfg_attr(docsrs, doc(cfg(feature = "letter")))]
    #[doc(alias("envelope"))]
    pub use crate::letter::Letter;
    #[cfg(feature = "letter")]
    #[cfg_attr(docsrs, doc(cfg(feature = "letter")))]
    pub use crate::letter::{Answered, Reply};
    pub use crate::registry::Registry;
    pub use crate::transport::BODY_MAX_LEAST;
    pub use quorate_core::BootId;
}

/// Wrappers that add metrics or tracing to any transport.
#[cfg(any(feature = "metrics", feature = "tracing"))]
pub mod telemetry {
    #[cfg(feature = "metrics")]
    #[cfg_attr(docsrs, doc(cfg(feature = "metrics")))]
    pub use crate::metered::Metered;
    #[cfg(feature = "tracing")]
    #[cfg_attr(docsrs, doc(cfg(feature = "tracing")))]
    pub use crate::traced::Traced;
}

pub use access::Access;
pub use body::Body;
#[doc(inline)]
pub use error::{CallError, SendError, Status, StatusCode};
pub use events::{PeerEvent, PeerEvents};
pub use handler::{Handler, Incoming};
#[cfg(feature = "memory")]
#[cfg_attr(docsrs, doc(cfg(feature = "memory")))]
#[doc(inline)]
pub use memory::MemoryNetwork;
pub use message::{Lane, Message, NodeIdentity, ProtocolId};
#[cfg(feature = "codec")]
#[cfg_attr(docsrs, doc(cfg(feature = "codec")))]
pub use quorate_codec as codec;
pub use quorate_core::{ClusterId, NodeId, Outcome};
pub use registry::Registration;
#[cfg(feature = "self-describing")]
#[cfg_attr(docsrs, doc(cfg(feature = "self-describing")))]
pub use rpc::Rpc;
pub use transport::Transport;
