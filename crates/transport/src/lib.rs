#![cfg_attr(any(not(doctest), all(feature = "memory", feature = "self-describing")), doc = include_str!("../README.md"))]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]
// The README links to items of these features.
#![cfg_attr(
    not(all(
        feature = "channel",
        feature = "conformance",
        feature = "faulty",
        feature = "metrics",
        feature = "postcard",
        feature = "self-describing",
        feature = "tracing"
    )),
    allow(rustdoc::broken_intra_doc_links)
)]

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
