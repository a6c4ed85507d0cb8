//! The changes that a proxy makes to messages (RFC 9110, section 7.6).

use std::net::IpAddr;

use http::header::{
    CONNECTION, CONTENT_LENGTH, EXPECT, HOST, PROXY_AUTHENTICATE, PROXY_AUTHORIZATION, TE, TRANSFER_ENCODING,
    UPGRADE, VIA,
};
use http::request::Parts;
use http::uri::Authority;
use http::{HeaderMap, HeaderName, HeaderValue, Uri, Version};

/// Returns the host that a request is for. It is `None` if that is missing, invalid or ambiguous.
pub(crate) fn authority(request: &Parts) -> Option<Authority> {
    let mut hosts = request.headers.get_all(HOST).into_iter();
    let authority = match (request.uri.authority(), hosts.next(), hosts.next()) {
        (Some(authority), _, None) => authority.clone(),
        (None, Some(host), None) => Authority::try_from(host.as_bytes()).ok()?,
        (None, None, _) if request.version == Version::HTTP_10 => Authority::from_static("localhost"),
        _ => return None,
    };
    (!authority.as_str().contains('@')).then_some(authority)
}

/// Turns the head of a client's request into the head of a request to a backend.
pub(crate) fn prepare_request(request: &mut Parts, authority: &Authority, client: IpAddr) {
    let headers = &mut request.headers;
    let is_chunked = headers.contains_key(TRANSFER_ENCODING);
    let accepts_trailers = tokens(headers, &TE).any(|token| token.eq_ignore_ascii_case(b"trailers"));
    // This comes first, so that `Connection` cannot name the headers added below.
    remove_hop_by_hop(headers);
    // The gateway answers `100-continue` itself. Backends must not believe what a client says about its own address.
    for name in [EXPECT, http::header::FORWARDED, X_REAL_IP] {
        headers.remove(name);
    }
    if is_chunked {
        // Otherwise hyper would drop the body of a GET.
        headers.insert(TRANSFER_ENCODING, HeaderValue::from_static("chunked"));
    }
    if accepts_trailers {
        headers.insert(TE, HeaderValue::from_static("trailers"));
        headers.insert(CONNECTION, HeaderValue::from_static("te"));
    }
    let host = HeaderValue::from_str(authority.as_str()).expect("an authority is visible ASCII");
    headers.insert(HOST, host.clone());
    headers.insert(X_FORWARDED_HOST, host);
    headers.insert(X_FORWARDED_PROTO, HeaderValue::from_static("http"));
    headers.insert(X_FORWARDED_FOR, client.to_string().try_into().expect("an address is visible ASCII"));
    let via = if request.version == Version::HTTP_10 { "1.0 quorate" } else { "1.1 quorate" };
    headers.append(VIA, HeaderValue::from_static(via));
    request.version = Version::HTTP_11;
    if request.uri.authority().is_some() {
        request.uri = request.uri.path_and_query().cloned().map(Uri::from).unwrap_or_default();
    }
}

/// Removes the headers that describe one connection, including those that `Connection` names.
pub(crate) fn remove_hop_by_hop(headers: &mut HeaderMap) {
    // Most messages have none, and a scan is cheaper than a lookup of each.
    if !headers.keys().any(|name| HOP_BY_HOP.contains(name)) {
        return;
    }
    if headers.contains_key(TRANSFER_ENCODING) {
        // RFC 9112, section 6.3: the length is wrong, and the next hop would believe it.
        headers.remove(CONTENT_LENGTH);
    }
    let named = Vec::from_iter(tokens(headers, &CONNECTION).flat_map(HeaderName::from_bytes));
    for name in named.iter().chain(&HOP_BY_HOP) {
        headers.remove(name);
    }
}

/// Whether the body has a transfer coding other than `chunked`, which hyper does not decode.
pub(crate) fn has_unknown_coding(headers: &HeaderMap) -> bool {
    tokens(headers, &TRANSFER_ENCODING).any(|token| !token.eq_ignore_ascii_case(b"chunked"))
}

fn tokens<'a>(headers: &'a HeaderMap, name: &HeaderName) -> impl Iterator<Item = &'a [u8]> + use<'a> {
    let lines = headers.get_all(name).into_iter();
    lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b',')).map(<[u8]>::trim_ascii)
}

static HOP_BY_HOP: [HeaderName; 8] = [
    CONNECTION,
    HeaderName::from_static("keep-alive"),
    HeaderName::from_static("proxy-connection"),
    PROXY_AUTHENTICATE,
    PROXY_AUTHORIZATION,
    TE,
    TRANSFER_ENCODING,
    UPGRADE,
];
const X_FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");
const X_FORWARDED_HOST: HeaderName = HeaderName::from_static("x-forwarded-host");
const X_FORWARDED_PROTO: HeaderName = HeaderName::from_static("x-forwarded-proto");
const X_REAL_IP: HeaderName = HeaderName::from_static("x-real-ip");
