use std::sync::Arc;

use futures_util::stream;
use http::{Request, Response};
use quorate_example_gateway::full;
use tokio::sync::{Barrier, mpsc};

use crate::fixture::{Running, answering, backend, metric, soon, until};

#[tokio::test]
async fn the_first_route_that_matches_host_path_and_headers_is_taken() {
    let (a, b, c) = (answering(200, "a").await, answering(200, "b").await, answering(200, "c").await);
    let gateway = Running::start(&format!(
        "upstreams = {{ a.backends = ['{}'], b.backends = ['{}'], c.backends = ['{}'] }}
         routes = [
           {{ name = 'host', host = 'API.test', upstream = 'a' }},
           {{ name = 'header', path = '/users', headers = {{ X-Version = '2' }}, upstream = 'b' }},
           {{ name = 'a \"path\"', path = '/users/', upstream = 'c' }},
         ]",
        a.address(),
        b.address(),
        c.address()
    ))
    .await;
    for (request, body) in [
        (Request::get("/users").header("host", "api.TEST.:80"), "a"),
        (Request::get("http://api.test/other").header("host", "other.test"), "a"),
        (Request::get("/users/1").header("x-version", "2"), "b"),
        (Request::get("/users/1").header("x-version", "20"), "c"),
        (Request::get("/users?next=/../"), "c"),
        (Request::get("/users/a%20b.txt"), "c"),
    ] {
        assert_eq!(gateway.send(request, "").await.body(), body);
    }
    assert_eq!(gateway.get("/usersx").await.status(), 404);
    for path in
        ["/users/../admin", "/users/%2e%2E/admin", "/users/..;/a", "/users//1", "/%75sers", "/users/..%2Fa"]
    {
        assert_eq!(gateway.get(path).await.status(), 400, "{path}");
    }
    for hosts in ["", "host: a\r\nhost: b\r\n", "host: a b\r\n", "host: a@api.test\r\n"] {
        let response =
            gateway.send_raw(&format!("GET /users HTTP/1.1\r\n{hosts}connection: close\r\n\r\n")).await;
        assert!(response.starts_with("HTTP/1.1 400"), "{hosts}");
    }
    let series = r#"gateway_requests_total{route="a \"path\"",status="200"}"#;
    assert_eq!(metric(gateway.admin.address(), series).await, 3.0);
}

#[tokio::test]
async fn a_composed_route_asks_its_services_concurrently() {
    let both = Arc::new(Barrier::new(2));
    let service = backend(move |request| {
        let both = both.clone();
        async move {
            both.wait().await;
            assert!(!request.headers().contains_key("accept-encoding"));
            let (status, body) = match request.uri().path() {
                "/b/down" => (503, String::new()),
                "/a/missing" => (404, String::new()),
                "/a/html" => (200, "<p>".to_owned()),
                _ => (200, format!("\"{}\"\n", request.uri())),
            };
            Response::builder().status(status).body(full(body)).unwrap()
        }
    })
    .await;
    let gateway = Running::start(&format!(
        "upstreams.u.backends = ['{}']
         [[routes]]
         name = 'both'
         path = '/both'
         compose.a = {{ upstream = 'u', path = '/a' }}
         compose.b = {{ upstream = 'u', path = '/b', optional = true }}",
        service.address()
    ))
    .await;
    let response = gateway.send(Request::get("/both/7?x=1").header("accept-encoding", "gzip"), "").await;
    assert_eq!(response.body().trim(), r#"{"a":"/a/7?x=1","b":"/b/7?x=1"}"#);
    assert_eq!(gateway.get("/both/down").await.body().trim(), r#"{"a":"/a/down","b":null}"#);
    assert_eq!(gateway.get("/both/missing").await.status(), 404);
    assert_eq!(gateway.get("/both/html").await.status(), 502);
    assert_eq!(gateway.send(Request::post("/both/7"), "").await.status(), 405);
}

#[tokio::test]
async fn an_upstream_follows_a_stream_of_snapshots() {
    let gateway = Running::before(&[], "", "").await;
    assert_eq!(gateway.get("/").await.status(), 503);
    let (snapshots, mut received) = mpsc::channel(1);
    gateway.gateway.follow("app", stream::poll_fn(move |cx| received.poll_recv(cx))).unwrap();
    for name in ["first", "second"] {
        let backend = answering(200, name).await;
        soon(snapshots.send([backend.address()])).await.unwrap();
        until(async || gateway.get("/").await.body() == name).await;
    }
}
