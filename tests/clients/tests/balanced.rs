//! The balanced client's recipes, names and outcomes.

use std::time::Duration;

use axum::{Router, extract::Request, response::Redirect};
use http::Uri;
use quorate_balance::client::{ClientConfig, Connector};
use quorate_balance::handle::{BalancerEvent, Handle};
use quorate_balance::{Backend, BackendState, Client, Error, KeyHash, NoBackend, Policy};
use quorate_client_tests::recipes;
use quorate_discovery::{Discovery, Instance, Static};
use quorate_resilience::Outcome;
use quorate_resilience::http_middleware::ClientLayer;
use quorate_resilience::retry::NoRetry;
use tokio::time::{Instant, sleep};
use tower::{Layer, ServiceExt};

use crate::scripted::{Script, scripted};
use crate::support::*;

#[tokio::test]
async fn the_discovery_recipe_runs_in_a_spawned_task() {
    let ((_socket, down), (up, _)) = (refusing(), echo().await);
    let lists = Static::new();
    lists.set("orders", [Instance::new("down", down), Instance::new("up", up)]).unwrap();
    let discovery = Discovery::new(lists);
    assert_eq!(
        tokio::spawn(async move { recipes::discovered(&discovery).await }).await.unwrap().unwrap(),
        200
    );
}

#[tokio::test]
async fn the_reqwest_recipe_places_one_order_while_a_backend_is_down() {
    let ((_socket, down), (up, count)) = (refusing(), echo().await);
    let addresses = [down, up];
    assert_eq!(
        tokio::spawn(async move { recipes::with_reqwest(&addresses).await }).await.unwrap().unwrap(),
        "one book"
    );
    assert_eq!(count.get(), 1);
}

#[tokio::test]
async fn the_axum_recipe_replays_the_incoming_body() {
    let (failing, _) = answering(|_, _| status(502)).await;
    let proxy = serve(recipes::forwarding(round_robin().backends([failing, echo().await.0]).unwrap())).await;
    for _ in 0..4 {
        let response = reqwest_client().put(format!("http://{proxy}/orders/7")).body("two books").send();
        assert_eq!(response.await.unwrap().text().await.unwrap(), "two books");
    }
}

#[tokio::test]
async fn it_is_a_tower_service_that_can_be_shared() {
    fn shared<T: Clone + Send + Sync + 'static>(value: T) -> T {
        value
    }
    let client = shared(Client::builder().backends([echo().await.0]).unwrap());
    let request = async move { client.oneshot(post("a")).await.unwrap() };
    assert_eq!(text(tokio::spawn(request).await.unwrap()).await, "a");
}

#[tokio::test]
async fn it_follows_changes_of_the_list() {
    let ((first, _), (second, count), lists) = (echo().await, echo().await, Static::new());
    lists.set("orders", [Instance::new("a", first)]).unwrap();
    let client =
        Client::builder().follow_source(Discovery::new(lists.clone()).watch("orders").unwrap()).unwrap();
    client.get("/").await.unwrap();
    lists.set("orders", [Instance::new("b", &second)]).unwrap();
    until(|| client.balancer().status()[0].name == second).await;
    client.get("/").await.unwrap();
    assert_eq!(count.get(), 1);
}

#[tokio::test]
async fn it_is_unready_once_its_source_has_stopped_and_keeps_the_last_list() {
    let ((address, count), lists) = (echo().await, Static::new());
    lists.set("orders", [Instance::new("a", address)]).unwrap();
    let watch = Discovery::new(lists).watch("orders").unwrap();
    let client = Client::builder().follow_source(watch.clone()).unwrap();
    until(|| client.health().is_ok()).await;
    let mut events = client.events();
    watch.shutdown().await;
    assert!(matches!(events.next().await, Some(Ok(BalancerEvent::SourceStopped { .. }))));
    assert!(client.health().is_err() && client.status().has_source_stopped);
    client.get("/").await.unwrap();
    assert_eq!(count.get(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_request_waits_for_the_first_list_only_for_a_while() {
    let late = futures_util::stream::once(async {
        sleep(Duration::from_secs(45)).await;
        ["no port", "a:1"]
    });
    let client = mock(Client::builder(), |_, _| async { status(200) }).follow(late).unwrap();
    let error = client.send(post("")).await.unwrap_err();
    assert_eq!((error.outcome(), error.downcast_ref()), (Outcome::NotDone, Some(&NoBackend::Empty)));
    sleep(Duration::from_secs(30)).await;
    assert_eq!(client.send(post("")).await.unwrap().status(), 200);
    assert_eq!(client.balancer().status().len(), 1);
}

#[tokio::test]
async fn the_host_header_is_the_uri_then_the_origin_then_the_address() {
    let host = async |request: Request| request.headers()["host"].to_str().unwrap().to_owned();
    let address = serve(Router::new().fallback(host)).await.replace("127.0.0.1", "localhost");
    let plain = Client::builder().backends([&address]).unwrap();
    let named = Client::builder().origin("http://orders.test").backends([&address]).unwrap();
    assert_eq!(text(plain.get("/").await.unwrap()).await, address);
    assert_eq!(text(named.get("/").await.unwrap()).await, "orders.test");
    assert_eq!(text(named.get("http://other.test:81/").await.unwrap()).await, "other.test:81");
}

#[tokio::test]
async fn the_tls_connector_gets_the_name_and_https_needs_one() {
    let ((address, count), names) = (echo().await, Log::<Uri>::default());
    let log = names.clone();
    let tls = move |tcp: Connector| {
        let log = log.clone();
        tcp.map_request(move |uri: Uri| {
            log.lock().unwrap().push(uri.clone());
            uri
        })
    };
    let client = Client::builder().origin("https://orders.test").tls(tls).backends([&address]).unwrap();
    client.get("/").await.unwrap();
    assert_eq!(*names.lock().unwrap(), ["https://orders.test/"]);

    let error =
        Client::builder().backends([&address]).unwrap().get("https://orders.test/").await.unwrap_err();
    assert_eq!((error.outcome(), count.get()), (Outcome::NotDone, 1));
}

#[tokio::test(start_paused = true)]
async fn a_post_whose_handshake_hangs_is_not_done() {
    let hang = |tcp: Connector| {
        tcp.map_future(|_| {
            std::future::pending::<Result<hyper_util::rt::TokioIo<tokio::net::TcpStream>, tower::BoxError>>()
        })
    };
    let (_socket, address) = refusing();
    let error = Client::builder().tls(hang).backends([address]).unwrap().send(post("a")).await.unwrap_err();
    assert_eq!((error.outcome(), error.attempts()), (Outcome::NotDone, 3));
}

#[tokio::test]
async fn a_post_is_retried_only_if_it_was_not_sent() {
    for builder in [round_robin, || round_robin().reqwest(direct_reqwest()).assume_no_redirects_or_retries()]
    {
        for body in ["", "one book"] {
            let ((_socket, down), (up, count)) = (refusing(), echo().await);
            let client = builder().backends([&down, &up]).unwrap();
            for _ in 0..4 {
                assert_eq!(text(client.send(post(body)).await.unwrap()).await, body);
            }
            assert_eq!(count.get(), 4);
        }
        let client = builder().backends([closing_after("").await]).unwrap();
        let error = client.send(post("")).await.unwrap_err();
        assert_eq!((error.outcome(), error.attempts()), (Outcome::Unknown, 1));
    }
}

#[tokio::test]
async fn a_post_whose_redirect_is_refused_is_sent_once() {
    let ((_socket, down), count) = (refusing(), Count::default());
    let counter = count.clone();
    let address = serve(Router::new().fallback(async move |_: String| {
        counter.add();
        Redirect::to(&format!("http://{down}/"))
    }));
    let client = Client::builder().reqwest(reqwest_client()).backends([address.await]).unwrap();
    for (body, orders) in [("", 1), ("one book", 2)] {
        let error = client.send(post(body)).await.unwrap_err();
        assert_eq!((error.outcome(), count.get()), (Outcome::Unknown, orders));
        assert!(error.downcast_ref::<reqwest::Error>().is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn no_backend_is_not_done_unless_an_earlier_attempt_was_sent() {
    let builder = Client::builder().attempt_timeout(Duration::from_secs(10));
    let client = mock(builder, |_, _| std::future::pending()).backends(["a:1"]).unwrap();
    let sent = tokio::spawn(client.get("/"));
    sleep(Duration::from_secs(1)).await;
    client.balancer().drain("a:1").unwrap();
    for (error, outcome) in
        [(client.send(post("a")).await, Outcome::NotDone), (sent.await.unwrap(), Outcome::Unknown)]
    {
        let error = error.unwrap_err();
        assert_eq!((error.outcome(), error.attempts()), (outcome, 3));
        assert_eq!(error.downcast_ref(), Some(&NoBackend::Unavailable));
    }
}

#[tokio::test]
async fn health_checks_find_a_backend_that_is_not_ready() {
    let (sick, (well, _)) = (serve(Router::new().fallback(async || status(503))).await, echo().await);
    let client = Client::builder().health_check("/healthz").backends([&sick, &well]).unwrap();
    until(|| {
        (state(&client, &sick), state(&client, &well)) == (BackendState::Unhealthy, BackendState::Healthy)
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn retry_after_delays_a_retry_unless_one_backend_is_unavailable() {
    for (code, backends, seconds) in
        [(503, &["a:1", "b:1"][..], 0), (503, &["a:1"], 4), (429, &["a:1", "b:1"], 4)]
    {
        let (count, start) = (Count::default(), Instant::now());
        let client = mock(Client::builder(), move |_, _| {
            let mut response = status(if count.add() == 0 { code } else { 200 });
            response.headers_mut().insert("retry-after", 4.into());
            async { response }
        });
        let response = client.backends(backends).unwrap().get("/").await.unwrap();
        assert_eq!((response.status().as_u16(), start.elapsed().as_secs()), (200, seconds));
    }
}

#[tokio::test]
async fn a_session_stays_on_its_backend() {
    let builder = Client::builder()
        .config(Policy::Affinity)
        .key_by(|head| Some(KeyHash::of(head.uri.path().as_bytes())));
    let client = mock(builder, |host, _| std::future::ready(http::Response::new(host.to_owned().into())));
    let client = client.backends(["a:1", "b:1", "c:1"].map(Backend::new)).unwrap();
    let first = text(client.get("/alice").await.unwrap()).await;
    for _ in 0..10 {
        assert_eq!(text(client.get("/alice").await.unwrap()).await, first);
    }
}

#[tokio::test]
async fn invalid_settings_name_their_field() {
    let field = |builder: quorate_balance::client::Builder, address| match builder.backends([address]) {
        Err(Error::Config(error)) => error.field().to_owned(),
        other => panic!("{other:?}"),
    };
    for address in ["a", "http://a:1", "user@a:1", ":1", "a:99999"] {
        assert_eq!(field(Client::builder(), address), "backends");
    }
    for origin in ["a", "ftp://a", "http://a/path", "https://a"] {
        assert_eq!(field(Client::builder().origin(origin), "a:1"), "origin");
    }
    assert_eq!(field(Client::builder().health_check("healthz"), "a:1"), "health_check");
    assert_eq!(field(Client::builder().timeout(Duration::ZERO), "a:1"), "timeout");
    let config: ClientConfig =
        toml::from_str("attempts = 0\ntimeout = '2s'\nbalancer.policy = 'peak_ewma'").unwrap();
    assert_eq!(field(Client::builder().config(config), "a:1"), "attempts");
}

#[tokio::test]
async fn the_version_is_the_clients_choice_and_not_the_requests() {
    let app = axum::Router::new().fallback(async |version: http::Version| format!("{version:?}"));
    let address = serve(app).await;
    for (builder, expected) in [(round_robin(), "HTTP/1.1"), (round_robin().http2_only(), "HTTP/2.0")] {
        let client = builder.backends([&address]).unwrap();
        for version in [http::Version::HTTP_10, http::Version::HTTP_2] {
            let request = http::Request::get("/").version(version).body(String::new()).unwrap();
            assert_eq!(text(client.send(request).await.unwrap().into_body()).await, expected);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_reqwest_requests_own_timeout_ends_it() {
    let client = mock(round_robin(), |_, _| std::future::pending()).backends(["a:1"]).unwrap();
    let (limit, start) = (std::time::Duration::from_millis(300), tokio::time::Instant::now());
    let request = reqwest_client().get("http://orders/").timeout(limit).build().unwrap();
    assert!(client.execute(request).await.unwrap_err().is_timeout());
    assert_eq!(start.elapsed(), limit);
}

#[tokio::test]
async fn a_path_without_a_leading_slash_is_refused() {
    let (address, count) = echo().await;
    for builder in [Client::builder(), Client::builder().reqwest(reqwest_client())] {
        let client = builder.backends([&address]).unwrap();
        for uri in ["orders", "orders:80", "orders/7", "orders?id=7", ""] {
            assert_eq!(client.get(uri).await.unwrap_err().outcome(), Outcome::NotDone, "{uri}");
        }
        let request = http::Request::post("orders").body(String::new()).unwrap();
        assert!(format!("{:#}", client.send(request).await.unwrap_err()).contains("must start with `/`"));
    }
    assert_eq!(count.get(), 0);
}

#[tokio::test]
async fn a_redirect_loop_is_not_retried_and_ejects_no_backend() {
    let looping = async || serve(Router::new().fallback(async || Redirect::to("/"))).await;
    let (addresses, http) = ([looping().await, looping().await], reqwest_client());
    let client = round_robin().reqwest(http.clone()).backends(&addresses).unwrap();
    let request = http.get(format!("http://{}/", addresses[0])).build().unwrap();
    let mut errors = vec![ClientLayer::new().layer(http).oneshot(request).await.unwrap_err()];
    for _ in 0..12 {
        errors.push(client.get("/").await.unwrap_err());
    }
    for error in errors {
        assert_eq!((error.attempts(), error.not_retried()), (1, Some(NoRetry::Permanent)));
    }
    assert!(ejected(client.balancer()).is_empty());
}

#[tokio::test]
async fn a_rejected_certificate_is_tried_once_for_each_backend() {
    let start = || scripted(Script::Work, true, Log::default());
    let addresses = [start().await, start().await];
    // The certificate has neither name.
    let builder = Client::builder().tls(crate::tls::wrap).origin("https://other.test");
    let error = builder.backends(&addresses).unwrap().get("/").await.unwrap_err();
    assert_eq!((error.attempts(), error.not_retried()), (2, Some(NoRetry::Permanent)));

    let http = reqwest_client();
    let url = format!("https://{}/", addresses[0].replace("127.0.0.1", "localhost"));
    let request = http.get(url).build().unwrap();
    let error = ClientLayer::new().layer(http).oneshot(request).await.unwrap_err();
    assert_eq!((error.attempts(), error.not_retried()), (1, Some(NoRetry::Permanent)));
}
