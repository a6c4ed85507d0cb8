use std::net::IpAddr;

use http::{HeaderMap, HeaderValue};
use proptest::prelude::*;
use quorate_resilience::http_middleware::TrustedProxies;

const PROXY: [u8; 4] = [10, 0, 0, 1];

fn proxies() -> TrustedProxies {
    TrustedProxies::new(["10.0.0.1", "10.0.0.2"]).expect("valid addresses")
}

fn client_of(lines: &[&str]) -> IpAddr {
    let mut headers = HeaderMap::new();
    for line in lines {
        headers.append("forwarded", HeaderValue::from_bytes(line.as_bytes()).expect("a valid value"));
    }
    proxies().using_forwarded().client_ip(PROXY.into(), &headers)
}

#[test]
fn the_client_is_the_last_untrusted_element() {
    for (lines, client) in [
        (&["for=192.0.2.60;proto=http;by=203.0.113.43"][..], "192.0.2.60"),
        (&[r#"For="[2001:db8:cafe::17]:4711""#], "2001:db8:cafe::17"),
        (&["for=192.0.2.43, for=198.51.100.17"], "198.51.100.17"),
        (&["for=192.0.2.7", r#"for="192.0.2.1:_port", ,by=_edge; for=10.0.0.2"#], "192.0.2.1"),
        (&["for=2001:db8::1"], "2001:db8::1"),
        (&[r#"for="192.0.2.\1""#], "192.0.2.1"),
        (&[r#"for=192.0.2.1;host="a\",for=192.0.2.7;b\\""#], "192.0.2.1"),
        (&[r#"for="192.0.2.7, for=192.0.2.1"#], "192.0.2.1"),
    ] {
        assert_eq!(client_of(lines).to_string(), client, "{lines:?}");
    }
}

#[test]
fn an_element_without_an_address_is_not_skipped() {
    for element in [
        "for=unknown",
        "for=_hidden",
        "proto=https",
        "for=",
        "for=\"",
        "for=[::1]x",
        "for=192.0.2.1;for=192.0.2.2",
    ] {
        assert_eq!(client_of(&["for=192.0.2.7", element]), IpAddr::from(PROXY), "{element}");
    }
}

#[test]
fn only_the_chosen_header_is_read() {
    for (name, value, proxies) in [
        ("forwarded", "for=192.0.2.7", proxies()),
        ("x-forwarded-for", "192.0.2.7", proxies().using_forwarded()),
    ] {
        let mut headers = HeaderMap::new();
        headers.insert(name, HeaderValue::from_static(value));
        assert_eq!(proxies.client_ip(PROXY.into(), &headers), IpAddr::from(PROXY));
    }
}

const NOISE: &str = r#"(for=|192\.0\.2\.7|[",;\\ =:\[\]aé]){0,20}"#;

proptest! {
    #[test]
    fn nothing_the_client_sends_changes_its_address(sent in NOISE, host in NOISE, client: IpAddr, port: u16) {
        prop_assume!(!client.to_canonical().to_string().starts_with("10.0.0."));
        let host = host.replace('\\', r"\\").replace('"', "\\\"");
        let node = std::net::SocketAddr::new(client, port);
        for element in [format!(r#"for="{node}";host="{host}""#), format!(r#"host="{host}";for="{node}""#)] {
            prop_assert_eq!(client_of(&[&format!("{sent}, {element}, for=10.0.0.2")]), client.to_canonical());
            prop_assert_eq!(client_of(&[&sent, &element]), client.to_canonical());
        }
    }

    #[test]
    fn any_header_gives_the_proxy_or_an_address_in_it(sent in NOISE) {
        let client = client_of(&[&sent]);
        prop_assert!(client == IpAddr::from(PROXY) || client.is_ipv6() || sent.contains("192.0.2.7"));
    }
}
