//! The client's address behind reverse proxies.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use http::HeaderMap;
use ipnet::IpNet;
use thiserror::Error;

/// The reverse proxies whose `X-Forwarded-For` header is believed. The default is none.
///
/// Any client can send that header, so only the entries that your own proxies appended are read. Each listed proxy
/// must append its peer's address. `Forwarded` and `X-Real-IP` are ignored.
///
/// ```
/// use quorate_resilience::http_middleware::TrustedProxies;
///
/// let proxies = TrustedProxies::new(["10.0.0.0/8"])?;
/// let mut headers = http::HeaderMap::new();
/// // The client made up the first entry. The proxy appended the second.
/// headers.insert("x-forwarded-for", "192.0.2.1, 203.0.113.7".parse()?);
/// assert_eq!(proxies.client_ip("10.1.2.3".parse()?, &headers).to_string(), "203.0.113.7");
/// assert_eq!(proxies.client_ip("198.51.100.9".parse()?, &headers).to_string(), "198.51.100.9");
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias("X-Forwarded-For", "real IP"))]
#[derive(Clone, Debug, Default)]
pub struct TrustedProxies(Arc<[IpNet]>);

/// An entry passed to [`TrustedProxies::new`] is neither an IP address nor a network.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("trusted proxy {0:?} must be an IP address or a network such as \"10.0.0.0/8\"")]
pub struct InvalidNetwork(String);

impl TrustedProxies {
    /// Trusts the given addresses and CIDR networks, IPv4 or IPv6.
    ///
    /// # Errors
    ///
    /// [`InvalidNetwork`] for the first entry that is neither.
    pub fn new(networks: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Self, InvalidNetwork> {
        let parse = |text: &str| {
            let address = || text.parse::<IpAddr>().map(IpNet::from);
            text.parse().or_else(|_| address()).map_err(|_| InvalidNetwork(text.to_owned()))
        };
        networks.into_iter().map(|text| parse(text.as_ref())).collect::<Result<_, _>>().map(Self)
    }

    /// Returns the address of the client of a request that arrived from `peer`.
    ///
    /// Starting at `peer`, it follows `X-Forwarded-For` from right to left and returns the first address that is not
    /// trusted. If the entries end or one is malformed, it returns the last address reached. An IPv4-mapped address is
    /// returned as IPv4.
    pub fn client_ip(&self, peer: IpAddr, headers: &HeaderMap) -> IpAddr {
        let lines = headers.get_all("x-forwarded-for").into_iter().rev();
        let entries = lines.flat_map(|line| line.as_bytes().rsplit(|byte| *byte == b','));
        let mut hops = entries.map(<[u8]>::trim_ascii).filter(|entry| !entry.is_empty());
        let mut client = peer.to_canonical();
        while self.contains(client) {
            let Some(hop) = hops.next().and_then(parse_hop) else { break };
            client = hop.to_canonical();
        }
        client
    }

    fn contains(&self, address: IpAddr) -> bool {
        let mapped = match address {
            IpAddr::V4(address) => address.to_ipv6_mapped(),
            IpAddr::V6(address) => address,
        };
        // An IPv4 proxy may be listed in its mapped form, but `::/0` does not cover IPv4.
        self.0.iter().any(|network| match network {
            IpNet::V6(network) if network.network().to_ipv4_mapped().is_some() => network.contains(&mapped),
            network => network.contains(&address),
        })
    }
}

/// Some proxies add a port or brackets.
fn parse_hop(entry: &[u8]) -> Option<IpAddr> {
    let entry = std::str::from_utf8(entry).ok()?;
    let bare = entry.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(entry);
    bare.parse().or_else(|_| entry.parse().map(|address: SocketAddr| address.ip())).ok()
}
