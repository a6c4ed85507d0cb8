#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod body;
mod error;
mod events;
mod handler;
mod message;
mod registry;
mod transport;

pub use body::Body;
pub use error::{CallError, Mistrust, Reason, Refusal, RegisterError, SendError, Status, StatusCode};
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

#[cfg(feature = "letter")]
#[cfg_attr(docsrs, doc(cfg(feature = "letter")))]
mod letter;
#[cfg(feature = "letter")]
#[cfg_attr(docsrs, doc(cfg(feature = "letter")))]
pub use letter::{Answered, Letter, Reply};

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

#[cfg(feature = "conformance")]
#[cfg_attr(docsrs, doc(cfg(feature = "conformance")))]
pub mod conformance;
