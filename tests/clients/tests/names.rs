//! The scheme and host that a backend sees.

use http::request::Parts;
use http::{Request, Version};
use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use quorate_balance::Client;
use quorate_client_tests::recipes;
use quorate_resilience::Outcome;

use crate::scripted::{Script, scripted};
use crate::support::*;
use crate::tls;

#[tokio::test]
async fn an_https_origin_allows_no_plain_text() {
    let (log, http) = (Log::<Parts>::default(), reqwest_client());
    let (plain, secure) =
        (scripted(Script::Work, false, log.clone()).await, scripted(Script::Work, true, log.clone()).await);
    let send = |builder: quorate_balance::client::Builder, origin, address| {
        builder
            .origin(origin)
            .backends([address])
            .unwrap()
            .execute(http.post("http://orders/").build().unwrap())
    };
    for result in [
        send(Client::builder().reqwest(http.clone()), "https://orders.test", &plain).await,
        send(Client::builder().tls(tls::wrap), "https://orders.test", &plain).await,
        send(Client::builder().tls(tls::wrap), "https://other.test", &secure).await,
    ] {
        assert_eq!(result.unwrap_err().outcome(), Outcome::NotDone);
    }
    send(Client::builder().tls(tls::wrap), "https://orders.test", &secure).await.unwrap();
    assert_eq!(
        Vec::from_iter(log.lock().unwrap().iter().map(|head| head.uri.to_string())),
        ["https://orders.test/"]
    );
}

#[tokio::test]
async fn tls_without_an_origin_allows_no_plain_text() {
    let log = Log::<Parts>::default();
    for has_tls in [false, true] {
        let address = scripted(Script::Work, has_tls, log.clone()).await;
        let client = Client::builder().tls(tls::wrap).backends([address]).unwrap();
        assert_eq!(client.get("http://orders.test/").await.is_ok(), has_tls);
    }
    assert_eq!(
        Vec::from_iter(log.lock().unwrap().iter().map(|head| head.uri.to_string())),
        ["https://orders.test/"]
    );
}

#[tokio::test]
async fn the_axum_recipe_forwards_http2_over_tls_to_any_backend() {
    let secure = Client::builder().tls(tls::wrap).origin("https://orders.test");
    for (builder, has_tls) in
        [(Client::builder(), false), (Client::builder().http2_only(), false), (secure, true)]
    {
        let log = Log::<Parts>::default();
        let address = scripted(Script::Work, has_tls, log.clone()).await;
        let app = TowerToHyperService::new(recipes::forwarding(builder.backends([&address]).unwrap()));
        let proxy = raw(move |stream| {
            let app = app.clone();
            async move {
                let stream = TokioIo::new(tls::acceptor().accept(stream).await?);
                Builder::new(TokioExecutor::new()).serve_connection(stream, app).await
            }
        });
        let proxy = proxy.await;
        let request = reqwest_client()
            .get(format!("https://{proxy}/orders/7?a=1"))
            .header("x-forwarded-host", "forged");
        let response = request.send().await.unwrap();
        assert_eq!((response.status().as_u16(), response.version()), (200, Version::HTTP_2));
        let head = log.lock().unwrap().remove(0);
        let names = [
            head.uri.authority().map(|it| it.as_str()),
            head.headers.get("host").map(|it| it.to_str().unwrap()),
        ];
        assert_eq!(
            Vec::from_iter(names.into_iter().flatten()),
            [if has_tls { "orders.test" } else { &address }]
        );
        assert_eq!(
            (head.uri.query(), &head.headers["x-forwarded-host"]),
            (Some("a=1"), &proxy.parse().unwrap())
        );
    }
}

#[tokio::test]
async fn over_http2_a_host_header_agrees_with_the_authority() {
    let http = tls::reqwest().http2_prior_knowledge().build().unwrap();
    for (builder, has_tls, is_kept) in [
        (Client::builder().http2_only().origin("http://orders.test"), false, true),
        (Client::builder().tls(tls::wrap).origin("https://orders.test"), true, true),
        (Client::builder().tls(tls::wrap), true, true),
        (Client::builder().http2_only().reqwest(http), false, false),
    ] {
        let log = Log::<Parts>::default();
        let address = scripted(Script::Work, has_tls, log.clone()).await;
        builder.backends([&address]).unwrap().send(for_shop("/")).await.unwrap();
        let head = log.lock().unwrap().remove(0);
        let names = [head.uri.authority().unwrap().as_str(), head.headers["host"].to_str().unwrap()];
        assert_eq!(names, [if is_kept { "shop.test" } else { &address }; 2]);
        assert_eq!(head.headers.get("x-forwarded-host").is_some_and(|host| host == "shop.test"), !is_kept);
    }
}

#[tokio::test]
async fn reqwest_keeps_a_host_header_over_http1() {
    let app =
        axum::Router::new().fallback(async |head: Parts| head.headers["host"].to_str().unwrap().to_owned());
    let client = Client::builder().reqwest(reqwest_client()).backends([serve(app).await]).unwrap();
    for _ in 0..2 {
        assert_eq!(text(client.send(for_shop("/host")).await.unwrap()).await, "shop.test");
    }
}

#[tokio::test]
async fn a_host_header_lends_no_connection_to_another_tls_name() {
    let address = scripted(Script::Work, true, Log::default()).await;
    let client = Client::builder().tls(tls::wrap).backends([address]).unwrap();
    client.send(for_shop("https://orders.test/")).await.unwrap();
    // The certificate has neither name.
    for uri in ["https://shop.test/", "https://other.test/"] {
        assert_eq!(client.send(for_shop(uri)).await.unwrap_err().outcome(), Outcome::NotDone);
    }
}

#[tokio::test]
async fn a_malformed_host_header_does_not_become_the_authority() {
    let log = Log::<Parts>::default();
    let plain = Client::builder().http2_only().origin("http://orders.test");
    let plain = plain.backends([scripted(Script::Work, false, log.clone()).await]).unwrap();
    let secure = Client::builder().tls(tls::wrap).origin("https://orders.test");
    let secure = secure.backends([scripted(Script::Work, true, log.clone()).await]).unwrap();
    for (client, host) in [(&plain, "shop.test/x"), (&plain, "user@shop.test"), (&secure, "user@shop.test")] {
        client.send(Request::get("/").header("host", host).body(String::new()).unwrap()).await.unwrap();
        let head = log.lock().unwrap().remove(0);
        assert_eq!(head.uri.authority().unwrap(), "orders.test");
        assert_eq!([&head.headers["host"], &head.headers["x-forwarded-host"]], ["orders.test", host]);
    }
}

#[tokio::test]
async fn connections_do_not_grow_with_the_number_of_hosts() {
    let (opened, closed) = (Count::default(), Count::default());
    let counts = (opened.clone(), closed.clone());
    let address = raw(move |stream| {
        let (opened, closed) = counts.clone();
        async move {
            opened.add();
            let service = TowerToHyperService::new(axum::Router::new());
            let _ = Builder::new(TokioExecutor::new()).serve_connection(TokioIo::new(stream), service).await;
            closed.add();
        }
    });
    let client = Client::builder().http2_only().backends([address.await]).unwrap();
    // The last two hosts keep their connections.
    for index in (2..100).chain([0, 1].repeat(10)) {
        let request = Request::get("/").header("host", format!("{index}.shop.test"));
        client.send(request.body(String::new()).unwrap()).await.unwrap();
    }
    assert_eq!(opened.get(), 100);
    until(|| opened.get() - closed.get() <= 64).await;
}

#[tokio::test]
async fn a_transport_that_replaces_the_tls_connector_gets_no_plain_text() {
    let log = Log::<Parts>::default();
    let client = Client::builder().tls(tls::wrap).reqwest(reqwest_client());
    client.backends([scripted(Script::Work, false, log.clone()).await]).unwrap().get("/").await.unwrap_err();
    assert!(log.lock().unwrap().is_empty());
}

fn for_shop(uri: &str) -> Request<String> {
    Request::get(uri).header("host", "shop.test").body(String::new()).unwrap()
}

#[tokio::test]
async fn a_callers_idempotency_key_does_not_repeat_a_forwarded_post() {
    let (address, count) = answering(|_, _| status(503)).await;
    let request = Request::post("/").header("idempotency-key", "7").body(String::new()).unwrap();
    Client::builder().backends([address]).unwrap().forward(request).await.unwrap();
    assert_eq!(count.get(), 1);
}
