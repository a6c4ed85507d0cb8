//! Node-to-node messaging and RPC over TCP, mutual TLS, QUIC and Unix sockets.
//!
//! Requires Rust 1.85. With `QUORATE` set to the path of a checkout of the repository:
//!
//! ```sh
//! cargo add quorate-net --path "$QUORATE/crates/net"
//! cargo add quorate-transport --path "$QUORATE/crates/transport"
//! cargo add async-trait
//! cargo add tokio --features macros,rt-multi-thread
//! ```
//!
//! [`Endpoint`] implements [`Transport`](quorate_transport::Transport) with multiplexing, priorities, backpressure and
//! automatic reconnection. [`EndpointConfig`] sets its limits, and [`Endpoint::open_bulk`] sends large transfers.
//! [`Names`] adds DNS failover. Implement [`Connector`] and [`Acceptor`] for another connection type.
//!
//! Plain TCP does not authenticate peers. Use `Tls` on untrusted networks.
//!
//! # Example
//!
#![doc = concat!("```\n", include_str!("../examples/hello_net.rs"), "```")]
//!
//! # Features
//!
//! None is enabled by default.
//!
//! | Feature | Enables |
//! |---|---|
//! | `tls` | `Tls`, using rustls and ring |
//! | `tls-aws-lc` | `tls`, plus aws-lc-rs as a selectable provider |
//! | `quic` | `tls`, plus `Quic` |
//! | `dns` | `DnsResolver`, with SRV records |
//! | `metrics` | Connection metrics through the `metrics` crate |
//!
//! The crate's `README.md` lists the limits. `docs/operations.md` covers certificates, troubleshooting
//! and metrics, `docs/design.md` the design, and `FORMAT.md` the wire format.
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod address;
mod boots;
mod bulk;
mod config;
mod deadlines;
#[cfg(feature = "dns")]
mod dns;
mod endpoint;
mod error;
mod frame;
mod guests;
mod handshake;
mod inbound;
mod link;
mod listen;
mod names;
mod outbound;
mod peer;
#[cfg(feature = "quic")]
mod quic;
mod race;
mod reach;
mod seldom;
mod stream;
mod tcp;
mod telemetry;
#[cfg(feature = "tls")]
mod tls;
mod trust;
#[cfg(unix)]
mod unix;
mod waiter;

pub use bulk::{BulkError, BulkHandler, BulkOffer, BulkOpen, BulkSink, BulkStream};
pub use config::EndpointConfig;
pub use endpoint::{Builder, Endpoint};
pub use error::StartError;
pub use names::{Answer, Names, Resolve, SystemResolver, Target};
pub use quorate_core::{BootId, ClusterId, NodeId, Outcome};
pub use stream::{Accepted, Acceptor, Connector, Stream};
pub use tcp::{Tcp, TcpAcceptor};

#[cfg(feature = "dns")]
#[cfg_attr(docsrs, doc(cfg(feature = "dns")))]
pub use dns::{DnsError, DnsResolver};
#[cfg(feature = "quic")]
#[cfg_attr(docsrs, doc(cfg(feature = "quic")))]
pub use quic::{Quic, QuicAcceptor, QuicConfig, QuicConnector, QuicError};
#[cfg(feature = "tls")]
#[cfg_attr(docsrs, doc(cfg(feature = "tls")))]
pub use tls::{
    ClientProof, ClusterNames, NodeNames, Tls, TlsAcceptor, TlsConfig, TlsConnector, TlsError, TlsMaterial,
    TlsPart, TlsProvider,
};
#[cfg(unix)]
#[cfg_attr(docsrs, doc(cfg(unix)))]
pub use unix::{Unix, UnixAcceptor, UnixConfig, UnixError};

#[cfg(doctest)]
#[doc = include_str!("../README.md")]
struct Readme;

#[cfg(all(doctest, feature = "tls"))]
#[doc = include_str!("../docs/operations.md")]
struct Operations;
