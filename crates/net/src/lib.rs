#![doc = include_str!("../README.md")]
#![forbid(unsafe_code)]
#![cfg_attr(docsrs, feature(doc_cfg))]

mod boots;
mod bulk;
mod config;
mod deadlines;
#[cfg(feature = "dns")]
mod dns;
mod endpoint;
mod error;
mod frame;
mod handshake;
mod inbound;
mod link;
mod listen;
mod names;
mod outbound;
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
