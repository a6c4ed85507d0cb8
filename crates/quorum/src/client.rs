//! Uses a leaderless store from a process that is no node.
//!
//! A [`Client`] returns the same keyspace handles as a [`Store`](crate::Store). It sends each operation to
//! one node, which coordinates it.
//!
//! ```
//! use std::{error::Error, sync::Arc};
//! use quorate_quorum::{Level, client::Client};
//! use quorate_transport::Transport;
//!
//! async fn promote(transport: Arc<dyn Transport>) -> Result<(), Box<dyn Error>> {
//!     let client = Client::connect(transport, "users.example.org:7000")?;
//!     let profiles = client.last_writer("profiles").at(Level::QUORUM);
//!     profiles.put("alice", "admin").await?;
//!     client.counter("promotions").increment("total", 1).await?;
//!     Ok(())
//! }
//! ```

use std::fmt;
use std::sync::Arc;

use quorate_core::InvalidConfig;
use quorate_storage::KeyspaceId;
use quorate_transport::{ProtocolId, Transport};

use crate::store::crdt::{Counter, Map, Set};
use crate::store::handle::{Backend, Handle};
use crate::store::remote::Connection;
pub use crate::store::remote::{CLIENT_PROTOCOL, ClientError};
use crate::store::{Causal, LastWriter, Register};
use crate::types::keyspace::{DataType, Kind, Manner};

/// A connection to the nodes of a leaderless store. Clones share it.
///
/// The client learns the members from any node behind its seed. It sends each operation to the healthy node
/// that has the fewest of its operations in flight, among those that have answered in the last 2 s. While it
/// is in use, it asks each node for its health once a second. A zone-local [`Level`](crate::Level) refers to
/// the zone of the chosen node.
///
/// A read that fails on one node is repeated on another. A write is repeated only if it has had no effect.
///
/// Reads and scans need a credential with [`Access::Read`](quorate_transport::Access::Read), and writes need
/// [`Access::Write`](quorate_transport::Access::Write). A handle for a keyspace that the nodes lack, or have
/// in another mode, fails on its first operation.
#[doc(alias = "remote")]
#[derive(Clone)]
pub struct Client {
    connection: Connection,
}

impl Client {
    /// Creates a client, which connects on first use. `seed` has names or addresses of nodes, separated by
    /// commas. The transport's node ID must be one that no other process has.
    ///
    /// # Errors
    ///
    /// Fails if the seed is empty, or the transport cannot dial an address of that form.
    pub fn connect(transport: Arc<dyn Transport>, seed: &str) -> Result<Self, InvalidConfig> {
        Self::connect_on(transport, seed, CLIENT_PROTOCOL)
    }

    /// As [`connect`](Self::connect), for a store with another
    /// [`client_protocol`](crate::Builder::client_protocol).
    ///
    /// # Errors
    ///
    /// As for [`connect`](Self::connect).
    pub fn connect_on(
        transport: Arc<dyn Transport>,
        seed: &str,
        protocol: ProtocolId,
    ) -> Result<Self, InvalidConfig> {
        let is_separator = |letter: char| letter == ',' || letter.is_whitespace();
        let seeds: Vec<String> =
            seed.split(is_separator).filter(|part| !part.is_empty()).map(String::from).collect();
        InvalidConfig::require(!seeds.is_empty(), "seed", seed, "at least one name or address")?;
        for seed in &seeds {
            if let Err(error) = transport.check_peer_address(seed) {
                return Err(InvalidConfig::new(
                    "seed",
                    seed,
                    format!("an address that the transport can dial ({error})"),
                ));
            }
        }
        Ok(Self { connection: Connection::new(transport, protocol, seeds) })
    }

    /// Returns a handle to a last-writer-wins keyspace, by its name or ID.
    pub fn last_writer(&self, keyspace: impl Into<KeyspaceId>) -> LastWriter {
        LastWriter(self.handle(keyspace.into(), Kind::Plain(Manner::LastWriter)))
    }

    /// Returns a handle to a causal keyspace.
    pub fn causal(&self, keyspace: impl Into<KeyspaceId>) -> Causal {
        Causal(self.handle(keyspace.into(), Kind::Plain(Manner::Causal)))
    }

    /// Returns a handle to a keyspace of linearizable registers.
    pub fn register(&self, keyspace: impl Into<KeyspaceId>) -> Register {
        Register(self.handle(keyspace.into(), Kind::Plain(Manner::Register)))
    }

    /// Returns a handle to a keyspace of linearizable registers with compare-and-set.
    pub fn consensus(&self, keyspace: impl Into<KeyspaceId>) -> crate::store::Consensus {
        crate::store::Consensus(self.handle(keyspace.into(), Kind::Plain(Manner::Consensus)))
    }

    /// Returns a handle to a keyspace of sets.
    pub fn set(&self, keyspace: impl Into<KeyspaceId>) -> Set {
        Set(self.handle(keyspace.into(), Kind::Crdt(DataType::Set)))
    }

    /// Returns a handle to a keyspace of maps.
    pub fn map(&self, keyspace: impl Into<KeyspaceId>) -> Map {
        Map(self.handle(keyspace.into(), Kind::Crdt(DataType::Map)))
    }

    /// Returns a handle to a keyspace of counters.
    pub fn counter(&self, keyspace: impl Into<KeyspaceId>) -> Counter {
        Counter(self.handle(keyspace.into(), Kind::Crdt(DataType::Counter)))
    }

    fn handle(&self, keyspace: KeyspaceId, kind: Kind) -> Handle {
        Handle::new(Backend::Remote(self.connection.clone()), keyspace, kind)
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.connection.fmt(f)
    }
}
