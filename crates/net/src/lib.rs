#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

// The layers, from the bottom. A module imports from its own layer and those before it, and never in a cycle.

// Basics: settings, errors and small tools.
mod address;
mod config;
mod deadlines;
mod error;
mod throttle;

// Frames, and what is reported about them.
mod frame;
mod status;
mod telemetry;

// Byte streams: the connection types, and name resolution.
#[cfg(feature = "dns")]
mod dns;
mod loopback;
mod names;
#[cfg(feature = "quic")]
#[cfg_attr(docsrs, doc(cfg(feature = "quic")))]
pub mod quic;
mod race;
mod stream;
mod tcp;
#[cfg(feature = "tls")]
#[cfg_attr(docsrs, doc(cfg(feature = "tls")))]
pub mod tls;
mod trust;
#[cfg(unix)]
mod unix;
mod waiter;

// The handshake, which turns a byte stream into a connection to a known process.
mod boots;
mod handshake;

// Traffic that waits for a connection, and the handlers of traffic that has arrived.
pub mod bulk;
mod link;
mod services;

// Peers, and the state that all tasks share.
mod guests;
mod parked;
mod peer;
mod reach;
mod shared;

// Tasks: they move frames between the connections and the links and handlers.
mod inbound;
mod listen;
mod outbound;

// The public handle, which starts and stops the tasks.
mod endpoint;
pub mod handle;

pub mod manual;

/// Connection types: TCP, Unix sockets, and the traits for your own.
pub mod connection {
    pub use crate::stream::{Accepted, Acceptor, Connector, Stream};
    pub use crate::tcp::TcpAcceptor;
    #[cfg(unix)]
    #[cfg_attr(docsrs, doc(cfg(unix)))]
    pub use crate::unix::{Unix, UnixAcceptor, UnixConfig, UnixError};
}

/// Name resolution, with caching and failover between addresses.
pub mod resolve {
    #[cfg(feature = "dns")]
    #[cfg_attr(docsrs, doc(cfg(feature = "dns")))]
    pub use crate::dns::{DnsError, DnsResolver};
    pub use crate::names::{Answer, Names, Resolve, SystemResolver, Target};
}

pub use config::EndpointConfig;
pub use endpoint::{Builder, Endpoint};
pub use error::StartError;
pub use quorate_core::{BootId, Checkable, ClusterId, NodeId, Outcome};
pub use quorate_driver::Handle;
pub use status::EndpointStatus;
pub use tcp::Tcp;
