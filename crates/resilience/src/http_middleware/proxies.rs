//! The client's address behind reverse proxies.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use http::{HeaderMap, HeaderValue};
use ipnet::IpNet;
use thiserror::Error;

use super::forwarded;

/// The reverse proxies whose `X-Forwarded-For` or `Forwarded` header is believed. The default is none.
///
/// Any client can send these headers, so only the entries that your own proxies appended are read. Each
/// listed proxy must append its peer's address. Only `X-Forwarded-For` is read, unless you choose
/// [`using_forwarded`](Self::using_forwarded). `X-Real-IP` is ignored.
///
/// ```
/// use quorate_resilience::http_middleware::TrustedProxies;
///
/// let proxies = TrustedProxies::new(["10.0.0.0/8"])?;
/// let mut headers = http::HeaderMap::new();
/// // The client made up the first entry. The proxy appended the second.
/// headers.insert("x-forwarded-for", "192.0.2.1, 203.0.113.7".parse()?);
/// assert_eq!(proxies.client_ip("10.1.2.3".parse()?, &headers).to_string(), "203.0.113.7");
/// assert_eq!(
///     proxies.client_ip("198.51.100.9".parse()?, &headers).to_string(),
///     "198.51.100.9"
/// );
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[doc(alias("X-Forwarded-For", "real IP"))]
#[derive(Clone, Debug, Default)]
pub struct TrustedProxies {
    networks: Networks,
    uses_forwarded: bool,
}

/// An entry in a list of networks, as for [`TrustedProxies::new`], is neither an IP address nor a network.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
#[error("{role} {text:?} must be an IP address or a network such as \"10.0.0.0/8\"")]
pub struct InvalidNetwork {
    role: &'static str,
    text: String,
}

impl TrustedProxies {
    /// Trusts the given addresses and CIDR networks, IPv4 or IPv6.
    ///
    /// # Errors
    ///
    /// [`InvalidNetwork`] for the first entry that is neither.
    pub fn new(networks: impl IntoIterator<Item = impl AsRef<str>>) -> Result<Self, InvalidNetwork> {
        Ok(Self { networks: Networks::parse("trusted proxy", networks)?, uses_forwarded: false })
    }

    /// Reads `Forwarded` (RFC 7239) instead of `X-Forwarded-For`. Choose the header that your proxies append
    /// to.
    ///
    /// There is no fallback from one to the other, because a proxy passes on the other header as the client
    /// wrote it.
    ///
    /// ```
    /// use quorate_resilience::http_middleware::TrustedProxies;
    ///
    /// let proxies = TrustedProxies::new(["10.0.0.0/8"])?.using_forwarded();
    /// let mut headers = http::HeaderMap::new();
    /// headers.insert("forwarded", r#"for="[2001:db8::7]:4711";proto=https"#.parse()?);
    /// assert_eq!(proxies.client_ip("10.1.2.3".parse()?, &headers).to_string(), "2001:db8::7");
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    #[doc(alias("Forwarded"))]
    #[must_use]
    pub fn using_forwarded(self) -> Self {
        Self { uses_forwarded: true, ..self }
    }

    /// Returns the address of the client of a request that arrived from `peer`.
    ///
    /// Starting at `peer`, it follows the header from right to left and returns the first address that is not
    /// trusted. If the entries end, or one is malformed or hides its address, it returns the last address
    /// reached. An IPv4-mapped address is returned as IPv4.
    pub fn client_ip(&self, peer: IpAddr, headers: &HeaderMap) -> IpAddr {
        let lines = |name| headers.get_all(name).into_iter().rev().map(HeaderValue::as_bytes);
        if self.uses_forwarded {
            return self.follow(peer, lines("forwarded").flat_map(forwarded::hops));
        }
        let entries = lines("x-forwarded-for").flat_map(|line| line.rsplit(|byte| *byte == b','));
        self.follow(peer, entries.map(<[u8]>::trim_ascii).filter(|entry| !entry.is_empty()).map(parse_hop))
    }

    /// Returns whether `address` is a trusted proxy. An IPv4-mapped address counts as IPv4.
    pub fn contains(&self, address: IpAddr) -> bool {
        self.networks.contains(address.to_canonical())
    }

    fn follow(&self, peer: IpAddr, mut hops: impl Iterator<Item = Option<IpAddr>>) -> IpAddr {
        let mut client = peer.to_canonical();
        while self.networks.contains(client) {
            let Some(hop) = hops.next().flatten() else { break };
            client = hop.to_canonical();
        }
        client
    }
}

/// A set of addresses and CIDR networks.
#[derive(Clone, Debug, Default)]
pub(super) struct Networks(Arc<[IpNet]>);

impl Networks {
    /// `role` names an entry in the error.
    pub(super) fn parse(
        role: &'static str,
        networks: impl IntoIterator<Item = impl AsRef<str>>,
    ) -> Result<Self, InvalidNetwork> {
        let parse = |text: &str| {
            let address = || text.parse::<IpAddr>().map(IpNet::from);
            text.parse().or_else(|_| address()).map_err(|_| InvalidNetwork { role, text: text.to_owned() })
        };
        networks.into_iter().map(|text| parse(text.as_ref())).collect::<Result<_, _>>().map(Self)
    }

    /// `address` must be canonical.
    pub(super) fn contains(&self, address: IpAddr) -> bool {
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
