//! The consistent hash of nginx and pingora.

use super::points::{Points, placement};
use super::{Server, check_points, servers, total};
use crate::Error;

/// A ring compatible with nginx's `hash … consistent` and with pingora-ketama.
///
/// Each unit of weight has 160 virtual nodes, each the CRC-32 of the host, the port and the previous one.
///
/// - Write hosts as in the nginx configuration. For pingora, omit the brackets of IPv6 addresses.
/// - Use [`Server::portless`] for a server without a port, because nginx then hashes an empty port, not `80`.
///   Also use it for a Unix socket, with the path and no `unix:` prefix.
/// - nginx sends requests with an empty key round robin. Here, as in pingora, the empty key has an owner.
/// - The first server listed wins a hash collision. Use configuration order to match nginx (given a stable
///   `qsort`, such as glibc's), or address order to match pingora's v2 ring.
#[doc(alias("pingora"))]
#[derive(Clone, Debug)]
pub struct NginxRing(Points<u32>);

impl NginxRing {
    /// Creates a ring of the listed servers.
    ///
    /// # Errors
    ///
    /// [`Error::DuplicateNode`], [`Error::TooManyPoints`], or [`Error::Config`] for a weight of 0.
    pub fn new(list: impl IntoIterator<Item = Server>) -> Result<Self, Error> {
        let list = servers(list)?;
        let count = total(&list).saturating_mul(160);
        check_points(count)?;
        let mut points = Vec::with_capacity(count as usize);
        for (at, server) in (0..).zip(&list) {
            let mut base = crc32fast::Hasher::new();
            base.update(server.host.as_bytes());
            base.update(b"\0");
            base.update(server.port.map(|port| port.to_string()).unwrap_or_default().as_bytes());
            let mut point = 0u32;
            for _ in 0..server.weight * 160 {
                let mut hasher = base.clone();
                hasher.update(&point.to_le_bytes());
                point = hasher.finalize();
                points.push((point, at));
            }
        }
        Ok(Self(Points::new(points, list.iter().map(|server| server.id).collect(), crc32fast::hash)))
    }
}

placement!(NginxRing);
