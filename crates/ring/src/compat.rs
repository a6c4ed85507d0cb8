//! Placements compatible with ketama, nginx, Envoy, Redis Cluster, Cassandra and Guava.
//!
//! Use these when keys must map to the same servers as in another system. Otherwise prefer the types at the
//! crate root: most of these have slower hashes, more movement or worse balance. Each is checked against the
//! original's test vectors, and most also against its recorded output.
//!
//! | Placement | Compatible with | Key hash | Movement on a change |
//! |---|---|---|---|
//! | [`KetamaRing::libketama`] | libketama | MD5 | above minimal: virtual nodes depend on the server count |
//! | [`KetamaRing::libmemcached`] | libmemcached with `KETAMA_WEIGHTED` | MD5 | as libketama |
//! | [`KetamaRing::libmemcached_unweighted`] | libmemcached with `KETAMA` | one-at-a-time, MD5 | minimal |
//! | [`NginxRing`] | nginx `hash … consistent`, pingora-ketama | CRC-32 | minimal |
//! | [`EnvoyRing`] | Envoy `ring_hash` | xxHash64 | as libketama |
//! | [`EnvoyMaglev`] | Envoy `maglev` | xxHash64 | some between unchanged nodes |
//! | [`RedisCluster`] | Redis Cluster slots and hash tags | CRC-16 | as assigned |
//! | [`CassandraRing`] | Cassandra and ScyllaDB Murmur3Partitioner | Murmur3 | as assigned |
//! | [`CassandraReplicas`] | Cassandra NetworkTopologyStrategy | Murmur3 | as assigned |
//! | [`guava_jump`] | Guava `Hashing.consistentHash` | caller's | minimal; only the last bucket can change |
//!
//! [`jump`](crate::jump) matches Google's published jump hash.
//!
//! ```
//! use quorate_ring::NodeId;
//! use quorate_ring::compat::{NginxRing, Server};
//!
//! let ring = NginxRing::new([
//!     Server::new(NodeId::new(1), "192.0.2.1", 8080),
//!     Server::new(NodeId::new(2), "192.0.2.2", 8080).weighted(2),
//! ])?;
//! assert!(ring.owner(b"/index.html").is_some());
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

use quorate_core::{InvalidConfig, NodeId};

use crate::Error;

mod cassandra;
mod envoy;
mod guava;
mod ketama;
mod md5;
mod nginx;
mod points;
mod redis;

pub use cassandra::{CassandraReplicas, CassandraRing, cassandra_token};
pub use envoy::{EnvoyMaglev, EnvoyRing};
pub use guava::guava_jump;
pub use ketama::{KetamaHash, KetamaRing};
pub use nginx::NginxRing;
pub use redis::{RedisCluster, redis_slot};

/// A server's address and weight, as configured in the other system.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Hash)]
pub struct Server {
    /// The ID that lookups return.
    pub id: NodeId,
    /// The host, exactly as written in the other system's configuration. The text is hashed.
    pub host: String,
    /// The port, if that configuration has one. An omitted port can hash differently from the default port.
    pub port: Option<u16>,
    /// The weight, above 0.
    pub weight: u32,
}

impl Server {
    /// Creates a server of weight 1.
    pub fn new(id: NodeId, host: impl Into<String>, port: u16) -> Self {
        Self { id, host: host.into(), port: Some(port), weight: 1 }
    }

    /// Creates a server of weight 1 that is configured without a port.
    pub fn portless(id: NodeId, host: impl Into<String>) -> Self {
        Self { id, host: host.into(), port: None, weight: 1 }
    }

    /// Sets the weight.
    pub fn weighted(self, weight: u32) -> Self {
        Self { weight, ..self }
    }

    /// `host:port`, with brackets around an IPv6 address, or the host alone.
    fn address(&self) -> String {
        match self.port {
            Some(port) if self.host.contains(':') && !self.host.starts_with('[') => {
                format!("[{}]:{port}", self.host)
            }
            Some(port) => format!("{}:{port}", self.host),
            None => self.host.clone(),
        }
    }
}

/// Validates the servers and keeps their order.
fn servers(servers: impl IntoIterator<Item = Server>) -> Result<Vec<Server>, Error> {
    let servers: Vec<Server> = servers.into_iter().collect();
    let mut ids: Vec<NodeId> = servers.iter().map(|server| server.id).collect();
    ids.sort_unstable();
    if let Some(pair) = ids.windows(2).find(|pair| pair[0] == pair[1]) {
        return Err(Error::DuplicateNode(pair[0]));
    }
    if servers.iter().any(|server| server.weight == 0) {
        return Err(InvalidConfig::new("weight", 0, "above 0, as in the original implementation").into());
    }
    Ok(servers)
}

/// The sum of the weights.
fn total(servers: &[Server]) -> u64 {
    servers.iter().map(|server| u64::from(server.weight)).sum()
}

/// An error if a ring would get more points than [`POINTS_MAX`](crate::POINTS_MAX).
fn check_points(points: u64) -> Result<(), Error> {
    if points > crate::POINTS_MAX {
        return Err(Error::TooManyPoints { points, max: crate::POINTS_MAX });
    }
    Ok(())
}
