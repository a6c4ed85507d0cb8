//! Routing by host, path and header.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use http::request::Parts;
use http::uri::Authority;
use http::{HeaderName, HeaderValue};
use quorate_resilience::http_middleware::{RateLimitLayer, TrustedProxies};

use crate::compose::Part;
use crate::config::{ConfigError, RouteConfig, check_path};
use crate::upstream::Upstream;

pub(crate) struct Route {
    pub(crate) name: String,
    host: Option<String>,
    /// It has no trailing slash, so the root is empty.
    pub(crate) prefix: String,
    headers: Vec<(HeaderName, HeaderValue)>,
    pub(crate) rate_limit: Option<RateLimitLayer>,
    pub(crate) action: Action,
}

pub(crate) enum Action {
    Forward(Arc<Upstream>),
    Compose(Vec<Part>),
}

impl Route {
    pub(crate) fn new(
        config: &RouteConfig,
        upstreams: &BTreeMap<String, Arc<Upstream>>,
        proxies: &TrustedProxies,
    ) -> Result<Self, ConfigError> {
        let field = |key: &str| format!("routes.{}.{key}", config.name);
        let upstream = |key: &str, name: &String| {
            let unknown =
                || ConfigError::must_be(field(key), &format!("one of {:?}", upstreams.keys()), name);
            upstreams.get(name).cloned().ok_or_else(unknown)
        };
        let parts = config.compose.iter().map(|(name, part)| {
            Ok(Part {
                name: name.clone(),
                upstream: upstream(&format!("compose.{name}.upstream"), &part.upstream)?,
                prefix: check_path(field(&format!("compose.{name}.path")), &part.path)?,
                is_optional: part.optional,
            })
        });
        let action = match (&config.upstream, config.compose.is_empty()) {
            (Some(name), true) => Action::Forward(upstream("upstream", name)?),
            (None, false) => Action::Compose(parts.collect::<Result<_, ConfigError>>()?),
            _ => return Err(ConfigError::invalid(field("upstream"), "set either `upstream` or `compose`")),
        };
        let headers = config.headers.iter().map(|(name, value)| {
            let invalid = || ConfigError::must_be(field("headers"), "valid HTTP headers", (name, value));
            name.parse().ok().zip(value.trim().parse().ok()).ok_or_else(invalid)
        });
        let host = config.host.as_ref().map(|host| match host.parse::<Authority>() {
            Ok(parsed) if parsed.host() == host && !host.contains('*') => {
                Ok(host.trim_end_matches('.').to_owned())
            }
            _ => Err(ConfigError::must_be(field("host"), "a host name without a port or wildcard", host)),
        });
        let limit = |quota| RateLimitLayer::per_ip_behind(proxies.clone(), quota, |peer: &SocketAddr| *peer);
        Ok(Self {
            name: config.name.clone(),
            host: host.transpose()?,
            prefix: check_path(field("path"), config.path.as_deref().unwrap_or("/"))?,
            headers: headers.collect::<Result<_, _>>()?,
            rate_limit: config.rate_limit.map(limit),
            action,
        })
    }

    /// `path` is the request's [`routing_path`].
    pub(crate) fn matches(&self, request: &Parts, authority: &Authority, path: &str) -> bool {
        let is_host = |host: &String| authority.host().trim_end_matches('.').eq_ignore_ascii_case(host);
        let has_header =
            |(name, value): &(_, HeaderValue)| request.headers.get_all(name).iter().any(|it| it == value);
        path.strip_prefix(&self.prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
            && self.host.as_ref().is_none_or(is_host)
            && self.headers.iter().all(has_header)
    }
}

/// Returns the request's path, unless a backend might resolve it to a path of another route.
///
/// That is so for empty, `.` and `..` segments, and for percent-encoded slashes, letters and digits.
pub(crate) fn routing_path(request: &Parts) -> Option<&str> {
    let path = request.uri.path();
    let escapes = path.split('%').skip(1).filter_map(|rest| u8::from_str_radix(rest.get(..2)?, 16).ok());
    let mut is_ambiguous = !path.starts_with('/') || path.contains("//") || path.contains('\\');
    for byte in escapes {
        is_ambiguous |= byte.is_ascii_alphanumeric() || b"-._/\\".contains(&byte);
    }
    is_ambiguous |= path.split('/').any(|segment| matches!(segment.split(';').next(), Some("." | "..")));
    (!is_ambiguous).then_some(path)
}
