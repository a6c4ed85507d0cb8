//! Parsing of `host:port` addresses as they come from files and environment variables.

use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};

/// Removes surrounding white space, a byte order mark and the quotes that an env file can leave in a value.
pub(crate) fn trim(text: &str) -> &str {
    let text = text.trim_start_matches('\u{feff}').trim();
    let unquoted = ['"', '\''].into_iter().find_map(|quote| text.strip_prefix(quote)?.strip_suffix(quote));
    unquoted.map_or(text, str::trim)
}

/// Trims an address and removes the scheme that Docker and Kubernetes put in their `*_PORT` variables.
pub(crate) fn clean(address: &str) -> &str {
    let address = trim(address);
    ["tcp://", "udp://"].into_iter().find_map(|scheme| address.strip_prefix(scheme)).unwrap_or(address)
}

/// The socket address, if no lookup is needed.
pub(crate) fn numeric(address: &str) -> Option<SocketAddr> {
    clean(address).parse().ok()
}

/// Splits an address into its host, without brackets, and its port.
pub(crate) fn split(address: &str) -> io::Result<(&str, u16)> {
    let address = clean(address);
    if address.is_empty() {
        return Err(invalid("the address is empty; write host:port"));
    }
    if let Some((scheme, _)) = address.split_once("://") {
        return Err(invalid(format!("remove the scheme {scheme:?}; write host:port")));
    }
    let (host, port) = match address.rsplit_once(':') {
        Some((host, port)) if !port.is_empty() && !port.ends_with(']') => (host, port),
        _ => return Err(invalid("the port is missing; write host:port")),
    };
    let Ok(port) = port.parse() else {
        return Err(invalid(format!("port {port:?} is not a number up to 65535")));
    };
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    if bare.split_once('%').map_or(bare, |(ip, _zone)| ip).parse::<Ipv6Addr>().is_ok() {
        return Ok((bare, port));
    }
    match host.chars().find(|&letter| !letter.is_alphanumeric() && !"-_.".contains(letter)) {
        None if host.is_empty() => Err(invalid("the host is missing; write host:port")),
        None => Ok((host, port)),
        Some(':') => Err(invalid("write one host:port, or [address]:port for IPv6")),
        Some(letter) => Err(invalid(format!("host {host:?} contains {letter:?}"))),
    }
}

/// Checks that an address can be dialled.
pub(crate) fn check(address: &str) -> io::Result<()> {
    match split(address)? {
        (_, 0) => Err(invalid("port 0 cannot be dialled; use the port that the peer listens on")),
        _ => Ok(()),
    }
}

/// Whether the address stands for all interfaces, like `0.0.0.0:7000`.
pub(crate) fn is_wildcard(address: &str) -> bool {
    split(address).is_ok_and(|(host, _)| host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified()))
}

pub(crate) fn invalid(cause: impl Into<String>) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidInput, cause.into())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn common_forms_are_understood() {
        for (address, host) in [
            ("db:7000\r\n", "db"),
            ("\u{feff} \"db:7000\"\n", "db"),
            ("'db:7000'", "db"),
            ("tcp://10.0.0.1:7000", "10.0.0.1"),
            ("shop_db_1:7000", "shop_db_1"),
            ("DB-0.db.default.svc.cluster.local.:7000", "DB-0.db.default.svc.cluster.local."),
            ("[::1]:7000", "::1"),
            ("::1:7000", "::1"),
            ("[fe80::1%eth0]:7000", "fe80::1%eth0"),
        ] {
            assert_eq!(split(address).unwrap(), (host, 7000), "{address:?}");
        }
    }

    proptest! {
        #[test]
        fn any_text_is_split_or_rejected(address in r#"[\[\]:%"' \na-fé0-9./]{0,16}"#) {
            if let Ok((host, _)) = split(&address) {
                prop_assert!(!host.is_empty() && address.contains(host));
            }
        }
    }
}
