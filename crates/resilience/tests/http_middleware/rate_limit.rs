use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use axum::extract::connect_info::{ConnectInfo, MockConnectInfo};
use axum::{Router, routing::any};
use http::{HeaderMap, HeaderValue, Request, Response};
use proptest::prelude::*;
use quorate_resilience::error::Rejected;
use quorate_resilience::http_middleware::{RateLimitLayer, TrustedProxies};
use quorate_resilience::rate_limit::Quota;
use tower::{ServiceBuilder, ServiceExt};

use super::{grpc_request, hyper_client, send, serve};

fn one_per(millis: u64) -> Quota {
    Quota::new(1, Duration::from_millis(millis), 1).expect("a valid quota")
}

fn peer(info: &ConnectInfo<SocketAddr>) -> SocketAddr {
    info.0
}

fn app(layer: RateLimitLayer) -> Router {
    Router::new().route("/", any(async || "one")).route("/two", any(async || "two")).layer(layer)
}

fn from(address: &str) -> http::request::Builder {
    Request::get("/").extension(ConnectInfo(SocketAddr::new(address.parse().expect("an address"), 1)))
}

#[tokio::test]
async fn a_served_app_limits_by_peer_and_ignores_forwarding_headers() {
    let url = serve(app(RateLimitLayer::per_ip(one_per(3_600_000), peer))).await;
    for (path, claimed, status) in [("", "192.0.2.1", 200), ("", "192.0.2.2", 429), ("two", "192.0.2.3", 429)]
    {
        let request = Request::get(format!("{url}{path}")).header("x-forwarded-for", claimed);
        let response = hyper_client().request(request.body(String::new()).unwrap()).await.unwrap();
        assert_eq!(response.status(), status);
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_that_obeys_retry_after_is_admitted() {
    for (millis, seconds) in [(1, 1_u64), (1_000, 1), (2_001, 3)] {
        let app = app(RateLimitLayer::per_ip(one_per(millis), peer));
        assert_eq!(send(&app, from("192.0.2.1")).await.status(), 200);
        let refused = send(&app, from("192.0.2.1")).await;
        assert_eq!(refused.status(), 429);
        assert_eq!(refused.headers()["retry-after"], seconds.to_string());
        assert!(refused.extensions().get::<Rejected>().is_some());
        tokio::time::advance(Duration::from_secs(seconds)).await;
        assert_eq!(send(&app, from("192.0.2.1")).await.status(), 200);
    }
}

#[tokio::test(start_paused = true)]
async fn ipv6_is_limited_by_network_and_mapped_ipv4_by_address() {
    let app = app(RateLimitLayer::per_ip(one_per(1_000), peer));
    for (address, status) in [
        ("2001:db8::1", 200),
        ("2001:db8::2", 429),
        ("2001:db8:0:1::1", 200),
        ("::ffff:192.0.2.1", 200),
        ("::ffff:192.0.2.2", 200),
        ("192.0.2.1", 429),
    ] {
        assert_eq!(send(&app, from(address)).await.status(), status, "{address}");
    }
}

#[tokio::test(start_paused = true)]
async fn clients_behind_a_trusted_proxy_are_limited_separately() {
    let proxies = TrustedProxies::new(["10.0.0.0/8"]).unwrap();
    let app = app(RateLimitLayer::per_ip_behind(proxies, one_per(1_000), peer));
    for (header, status) in [("192.0.2.1", 200), ("192.0.2.2", 200), ("192.0.2.3, 192.0.2.1", 429)] {
        assert_eq!(send(&app, from("10.0.0.1").header("x-forwarded-for", header)).await.status(), status);
    }
}

#[test]
fn the_client_is_the_last_untrusted_hop() {
    let proxies = TrustedProxies::new(["10.0.0.0/8", "fd00::1", "::ffff:172.16.0.0/112"]).unwrap();
    for (peer, lines, client) in [
        ("192.0.2.9", &["192.0.2.1"][..], "192.0.2.9"),
        ("10.0.0.1", &[], "10.0.0.1"),
        ("::ffff:10.0.0.1", &["192.0.2.1"], "192.0.2.1"),
        ("172.16.0.1", &["::ffff:192.0.2.1"], "192.0.2.1"),
        ("fd00::1", &["192.0.2.7", "192.0.2.1:4711, ,10.0.0.2"], "192.0.2.1"),
        ("10.0.0.1", &["[2001:db8::1]:4711", "[fd00::1]"], "2001:db8::1"),
        ("10.0.0.1", &["192.0.2.7, unknown, 10.0.0.2"], "10.0.0.2"),
    ] {
        let mut headers = HeaderMap::new();
        for line in lines {
            headers.append("x-forwarded-for", HeaderValue::from_static(line));
        }
        assert_eq!(proxies.client_ip(peer.parse().unwrap(), &headers).to_string(), client, "{lines:?}");
    }
    assert!(proxies.contains("::ffff:10.0.0.1".parse().unwrap()) && !proxies.contains([192, 0, 2, 1].into()));
    let error = TrustedProxies::new(["10.0.0.0/33"]).unwrap_err();
    assert!(error.to_string().contains("10.0.0.0/33"));
}

proptest! {
    #[test]
    fn nothing_the_client_sends_changes_its_address(sent in "[0-9a-f:., \\[\\]é\"]{0,40}", client: IpAddr) {
        let proxy = IpAddr::from([10, 0, 0, 1]);
        prop_assume!(client.to_canonical() != proxy);
        let mut headers = HeaderMap::new();
        headers.insert("x-forwarded-for", HeaderValue::from_bytes(format!("{sent}, {client}").as_bytes()).unwrap());
        let proxies = TrustedProxies::new(["10.0.0.1"]).unwrap();
        prop_assert_eq!(proxies.client_ip(proxy, &headers), client.to_canonical());
    }
}

#[tokio::test]
async fn a_missing_peer_address_is_reported() {
    let response = send(&app(RateLimitLayer::per_ip(one_per(1), peer)), Request::get("/")).await;
    assert_eq!(response.status(), 500);
    assert!(response.headers()["x-error"].to_str().unwrap().contains("into_make_service_with_connect_info"));
}

#[tokio::test(start_paused = true)]
async fn keys_are_limited_separately_and_requests_without_one_together() {
    let app = app(RateLimitLayer::per_key(one_per(1_500), |request| request.headers.get("key").cloned()));
    for (key, status) in [("a", 200), ("b", 200), ("a", 429)] {
        assert_eq!(send(&app, Request::get("/").header("key", key)).await.status(), status);
    }
    assert_eq!(send(&app, Request::get("/")).await.status(), 200);
    let refused = send(&app, grpc_request()).await;
    assert_eq!(refused.status(), 200);
    assert_eq!(refused.headers()["content-type"], "application/grpc");
    assert_eq!(refused.headers()["grpc-status"], "8");
    assert_eq!(refused.headers()["grpc-retry-pushback-ms"], "1500");
}

#[tokio::test(start_paused = true)]
async fn keys_beyond_the_capacity_share_one_quota() {
    let layer = RateLimitLayer::per_key(one_per(1_000), |request| request.uri.query().map(str::to_owned));
    assert_eq!(layer.clone().with_capacity(0).unwrap_err().field(), "keys");
    let app = app(layer.with_capacity(1).unwrap());
    let mut admitted = 0;
    for key in 0..100 {
        admitted += usize::from(send(&app, Request::get(format!("/?{key}"))).await.status() == 200);
    }
    assert_eq!(admitted, 14 + 1, "the smallest table has 14 slots");
}

#[tokio::test(start_paused = true)]
async fn a_refusal_releases_the_inner_services_capacity() {
    let mut service = ServiceBuilder::new()
        .layer(RateLimitLayer::per_key(one_per(1_000), |_| Some("all")))
        .concurrency_limit(1)
        .service_fn(async |_: Request<()>| Ok::<_, ()>(Response::new(())));
    for status in [200, 429] {
        let response = tower::Service::call(service.ready().await.unwrap(), Request::new(())).await;
        assert_eq!(response.unwrap().status(), status);
    }
    assert!(tokio::time::timeout(Duration::from_secs(1), service.clone().ready()).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn mock_connect_info_stands_in_for_a_missing_peer() {
    let mock = MockConnectInfo(SocketAddr::from(([192, 0, 2, 1], 1)));
    let app = app(RateLimitLayer::per_ip(one_per(1_000), peer)).layer(mock);
    assert_eq!(send(&app, Request::get("/")).await.status(), 200);
    assert_eq!(send(&app, from("192.0.2.1")).await.status(), 429);
    assert_eq!(send(&app, from("192.0.2.2")).await.status(), 200, "the real peer comes first");
}

#[tokio::test(start_paused = true)]
async fn exempt_requests_take_no_permit() {
    let proxies = TrustedProxies::new(["10.0.0.1"]).unwrap();
    let layer = RateLimitLayer::per_ip_behind(proxies, one_per(1_000), peer).with_quota_headers();
    assert!(
        layer.clone().exempt_networks(["lan"]).unwrap_err().to_string().starts_with("exempt client \"lan\"")
    );
    let app =
        app(layer.exempt(|request| request.uri.path() == "/two").exempt_networks(["10.0.0.0/8"]).unwrap());
    let via_proxy = |client| from("10.0.0.1").header("x-forwarded-for", client);
    for _ in 0..2 {
        for request in [
            Request::get("/two"),
            from("192.0.2.1").uri("/two"),
            from("::ffff:10.1.1.1"),
            via_proxy("10.2.2.2"),
        ] {
            let response = send(&app, request).await;
            assert!(response.status() == 200 && !response.headers().contains_key("ratelimit"));
        }
    }
    assert_eq!(send(&app, via_proxy("192.0.2.1")).await.status(), 200);
    assert_eq!(send(&app, via_proxy("10.2.2.2, 192.0.2.1")).await.status(), 429);
    assert_eq!(send(&app, from("192.0.2.1").header("x-forwarded-for", "10.2.2.2")).await.status(), 429);
}

#[tokio::test(start_paused = true)]
async fn quota_headers_count_down_and_agree_with_retry_after() {
    let quota = Quota::new(6, Duration::from_secs(60), 2).unwrap();
    let app = app(RateLimitLayer::per_ip(quota, peer).with_quota_headers());
    for (after, status, limit) in
        [(0, 200, "r=1;t=10"), (3, 200, "r=0;t=7"), (1, 429, "r=0;t=6"), (6, 200, "r=0;t=10")]
    {
        tokio::time::advance(Duration::from_secs(after)).await;
        let response = send(&app, from("192.0.2.1")).await;
        assert_eq!(response.status(), status);
        assert_eq!(response.headers()["ratelimit-policy"], r#""6-per-60s";q=6;w=60"#);
        assert_eq!(response.headers()["ratelimit"], format!(r#""6-per-60s";{limit}"#));
        assert!(status == 200 || response.headers()["retry-after"] == "6");
    }
}

#[tokio::test(start_paused = true)]
async fn nested_layers_list_each_policy_that_was_asked_for() {
    let layer = |millis| RateLimitLayer::per_ip(one_per(millis), peer);
    let app = app(layer(100).with_quota_headers()).layer(layer(1)).layer(layer(2_500).with_quota_headers());
    let response = send(&app, from("192.0.2.1")).await;
    let policies: Vec<_> = response.headers().get_all("ratelimit-policy").into_iter().collect();
    assert_eq!(policies, [r#""10-per-1s";q=10;w=1"#, r#""1-per-3s";q=1;w=3"#]);
}
