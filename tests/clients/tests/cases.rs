//! One table of cases for the balanced client, `ClientLayer` around `Balance`, and the gateway.
//!
//! The first two run with hyper, reqwest and tonic, in plain text and over TLS. The gateway has only plain HTTP/1.1.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures_util::future::{BoxFuture, join_all};
use http::request::Parts;
use http::{HeaderMap, Method, Request, Response, StatusCode};
use hyper_util::client::legacy;
use hyper_util::rt::TokioExecutor;
use quorate_balance::client::ClientConfig;
use quorate_balance::{Balance, Balancer, Client, Config};
use quorate_client_tests::{Order, OrdersClient};
use quorate_example_gateway::Gateway;
use quorate_resilience::http_middleware::{ByStatus, Classifier, ClientLayer};
use quorate_resilience::{
    BudgetConfig, Failure, Outcome, RetryBudget, RetryConfig, RetryPolicy, Stages, Verdict,
};
use tower::{BoxError, Layer, Service, ServiceExt};

use crate::scripted::Script::{self, Busy, CrashAfter, Fail, Freeze, Stop, Wait, Work};
use crate::scripted::{KEEPALIVE, channel, connector, scripted, step_clock};
use crate::support::*;
use crate::tls;

#[derive(Clone, Default)]
struct Case {
    servers: Vec<Script>,
    refusing: usize,
    is_post: bool,
    is_grpc_only: bool,
    /// The user's own limit.
    limit: Option<Duration>,
    classify: Option<Classifier>,
    requests: usize,
    at_once: usize,
    failures_max: usize,
    /// How often the servers' handlers may run in total.
    runs: Option<std::ops::RangeInclusive<usize>>,
}

fn gets(requests: usize, servers: &[Script]) -> Case {
    Case { servers: servers.to_vec(), requests, at_once: 1, ..Case::default() }
}

fn posts(requests: usize, servers: &[Script]) -> Case {
    Case { is_post: true, ..gets(requests, servers) }
}

/// gRPC calls without a deadline, all at once.
fn quiet(case: Case) -> Case {
    Case { is_grpc_only: true, at_once: case.requests, ..case }
}

const UNAVAILABLE: Script = Fail(503, "14");
const MINUTE: Option<Duration> = Some(Duration::from_secs(60));

macro_rules! cases {
    ($($name:ident: $case:expr,)*) => {$(
        #[tokio::test(start_paused = true)]
        async fn $name() {
            check($case).await;
        }
    )*};
}

cases! {
    no_get_fails_while_half_the_backends_refuse: Case { refusing: 10, at_once: 40, runs: Some(40..=40), ..gets(40, &[Work; 10]) },
    no_post_fails_while_most_backends_refuse: Case { refusing: 8, runs: Some(20..=20), ..posts(20, &[Work]) },
    no_get_fails_while_a_backend_is_frozen: Case { at_once: 300, ..gets(300, &[Freeze, Work]) },
    no_get_fails_while_two_backends_are_unavailable: gets(20, &[UNAVAILABLE, UNAVAILABLE, Work]),
    a_get_uses_all_attempts: Case { failures_max: 1, runs: Some(3..=3), ..gets(1, &[UNAVAILABLE; 4]) },
    a_post_that_was_answered_runs_once: Case { failures_max: 1, runs: Some(1..=1), ..posts(1, &[UNAVAILABLE; 2]) },
    a_post_that_timed_out_runs_once: Case { failures_max: 1, runs: Some(1..=1), ..posts(1, &[Stop; 2]) },
    a_callers_mistake_is_not_retried: Case { failures_max: 9, runs: Some(9..=9), ..gets(9, &[Fail(404, "5"); 2]) },
    a_get_that_crashes_its_handler_stays_within_the_limit:
        Case { at_once: 30, failures_max: 1, runs: Some(32..=33), ..gets(31, &[CrashAfter(30); 2]) },
    a_post_that_crashes_its_handler_runs_once:
        Case { at_once: 30, failures_max: 1, runs: Some(31..=31), ..posts(31, &[CrashAfter(30); 2]) },
    a_backend_with_internal_errors_is_ejected: Case { failures_max: 20, ..posts(240, &[Fail(500, "13"), Work, Work]) },
    a_slow_get_runs_once_within_the_users_limit: Case { limit: MINUTE, runs: Some(1..=1), ..gets(1, &[Wait(12); 2]) },
    a_slow_get_can_use_all_of_the_users_limit: Case { limit: MINUTE, runs: Some(1..=1), ..gets(1, &[Wait(55); 2]) },
    a_get_with_the_users_limit_leaves_a_frozen_backend: Case { limit: MINUTE, at_once: 10, ..gets(10, &[Freeze, Work]) },
    an_outage_of_all_backends_adds_little_load:
        Case { at_once: 50, failures_max: 300, runs: Some(3..=500), ..gets(300, &[UNAVAILABLE; 3]) },
    a_slow_post_has_the_users_limit: Case { limit: MINUTE, runs: Some(1..=1), ..posts(1, &[Wait(12); 2]) },
    a_quiet_call_stays_open_if_checks_get_no_worker: Case { runs: Some(1..=1), ..quiet(posts(1, &[Busy(40); 2])) },
    a_quiet_call_stays_open_if_checks_get_no_stream: Case { runs: Some(200..=200), ..quiet(posts(200, &[Wait(20)])) },
    a_quiet_idempotent_call_stays_on_its_only_backend: Case { runs: Some(1..=1), ..quiet(gets(1, &[Busy(40)])) },
    no_quiet_idempotent_call_fails_while_all_backends_are_busy: quiet(gets(180, &[Busy(25); 4])),
    a_quiet_idempotent_call_leaves_two_frozen_backends: quiet(gets(30, &[Freeze, Freeze, Work])),
    a_classifier_can_prove_that_a_post_was_not_done: Case { classify: Some(conflict_is_not_done), ..posts(10, &[Fail(409, "10"), Work]) },
}

fn conflict_is_not_done(status: StatusCode, headers: &HeaderMap) -> Verdict {
    if status == 409 || headers.get("grpc-status").is_some_and(|status| status == "10") {
        return Verdict::Failure(Failure::new(Outcome::NotDone));
    }
    ByStatus::classify(status, headers)
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum User {
    Client,
    Layer,
    Gateway,
}

#[derive(Clone, Copy, PartialEq, Debug)]
enum Library {
    Hyper,
    Reqwest,
    Tonic,
}

/// Makes one request, and returns whether it succeeded.
type Caller = Box<dyn Fn() -> BoxFuture<'static, bool>>;

async fn check(case: Case) {
    step_clock();
    for user in [User::Client, User::Layer, User::Gateway] {
        for library in [Library::Hyper, Library::Reqwest, Library::Tonic] {
            if case.is_grpc_only && library != Library::Tonic {
                continue;
            }
            for has_tls in [false, true] {
                if user != User::Gateway || !has_tls && library != Library::Tonic && case.classify.is_none() {
                    run(&case, user, library, has_tls).await;
                }
            }
        }
    }
}

async fn run(case: &Case, user: User, library: Library, has_tls: bool) {
    let (log, (_sockets, mut addresses)) =
        (Log::<Parts>::default(), (0..case.refusing).map(|_| refusing()).unzip::<_, _, Vec<_>, Vec<_>>());
    addresses
        .extend(join_all(case.servers.iter().map(|script| scripted(*script, has_tls, log.clone()))).await);
    let scheme = if has_tls { "https" } else { "http" };
    let call = match user {
        User::Client => client(case, library, scheme, &addresses),
        User::Layer => layer(case, library, scheme, &addresses),
        User::Gateway => gateway(case, library, &addresses).await,
    };
    let mut failures = 0;
    for batch in vec![(); case.requests].chunks(case.at_once) {
        failures += join_all(batch.iter().map(|()| call())).await.into_iter().filter(|is_ok| !is_ok).count();
    }
    let runs = log.lock().unwrap().iter().filter(|head| head.uri.path().starts_with("/shop.Orders")).count();
    let is_right =
        failures <= case.failures_max && case.runs.as_ref().is_none_or(|range| range.contains(&runs));
    assert!(is_right, "{user:?} with {library:?} and {scheme}: {failures} failures and {runs} runs");
}

fn is_get(head: &Parts) -> bool {
    head.uri.path().ends_with("/Get")
}

fn client(case: &Case, library: Library, scheme: &str, addresses: &[String]) -> Caller {
    let mut config = ClientConfig::from(seeded());
    config.keepalive_interval = KEEPALIVE;
    let mut builder = Client::builder()
        .config(config)
        .idempotent_if(is_get)
        .classify_with(case.classify.unwrap_or(ByStatus::classify));
    builder = match (library, case.limit) {
        (Library::Reqwest, _) => builder.reqwest(reqwest_with(case.limit)),
        (_, Some(limit)) => builder.tls(tls::wrap).timeout(limit),
        (_, None) => builder.tls(tls::wrap),
    };
    let origin = format!("{scheme}://orders.test");
    let client = builder.origin(&origin).backends(addresses).unwrap();
    match library {
        Library::Hyper => by_hyper(case, "", client),
        Library::Reqwest => {
            by_reqwest(case, &origin, tower::service_fn(move |request| client.execute(request)))
        }
        Library::Tonic => by_tonic(case, client),
    }
}

fn layer(case: &Case, library: Library, scheme: &str, addresses: &[String]) -> Caller {
    let mut layer = ClientLayer::new();
    if let (Some(limit), Library::Hyper) = (case.limit, library) {
        let retry = RetryPolicy::new(RetryConfig::default()).unwrap();
        let retry = retry.with_budget(Arc::new(RetryBudget::new(BudgetConfig::default()).unwrap()));
        // A user's own stages have no defaults, so they need an attempt timeout to leave a frozen backend.
        let stages = Stages::new().timeout(limit).retry(retry);
        let stages = if case.servers.contains(&Freeze) { stages.timeout(limit / 6) } else { stages };
        layer = ClientLayer::with_stages(stages).unwrap();
    }
    let layer = layer.classify_with(case.classify.unwrap_or(ByStatus::classify));
    let urls = addresses.iter().map(|address| format!("{scheme}://{address}"));
    match library {
        Library::Hyper => {
            let hyper = legacy::Client::builder(TokioExecutor::new()).build(connector());
            let balance = balance(urls, |url| {
                hyper.clone().map_request(move |mut request: Request<Body>| {
                    *request.uri_mut() = format!("{url}{}", request.uri()).parse().unwrap();
                    request
                })
            });
            by_hyper(case, "", layer.with_body(Body::new).layer(balance.failure_if(is_failure)))
        }
        Library::Reqwest => {
            let http = reqwest_client();
            let balance = balance(urls, |url| {
                http.clone().map_request(move |mut request: reqwest::Request| {
                    *request.url_mut() = format!("{url}{}", request.url().path()).parse().unwrap();
                    request
                })
            });
            let balance =
                balance.failure_if(|result| result.as_ref().map_or(true, |it| it.status().is_server_error()));
            by_reqwest(case, "http://orders", layer.layer(balance))
        }
        Library::Tonic => {
            let balance = balance(urls, |url| channel(&url)).failure_if(is_failure);
            by_tonic(case, layer.with_body(tonic::body::Body::new).idempotent_if(is_get).layer(balance))
        }
    }
}

async fn gateway(case: &Case, library: Library, addresses: &[String]) -> Caller {
    let timeout = case.limit.map(|limit| format!("timeout = '{limit:?}'")).unwrap_or_default();
    let config = format!(
        "routes = [{{ name = 'all', upstream = 'app' }}]\n[upstreams.app]\nbackends = {addresses:?}\n{timeout}"
    );
    let server =
        Gateway::new(&config.parse().unwrap()).unwrap().serve(([127, 0, 0, 1], 0).into()).await.unwrap();
    let url = format!("http://{}", server.address());
    let call = match library {
        Library::Reqwest => by_reqwest(case, &url, reqwest_client()),
        _ => by_hyper(case, &url, legacy::Client::builder(TokioExecutor::new()).build(connector())),
    };
    Box::new(move || (&server, call()).1)
}

fn seeded() -> Config {
    let mut config = Config::default();
    config.seed = Some(1);
    config
}

fn reqwest_with(limit: Option<Duration>) -> reqwest::Client {
    limit.into_iter().fold(tls::reqwest(), reqwest::ClientBuilder::timeout).build().unwrap()
}

fn balance<S: Service<R> + Send + Sync + 'static, R>(
    urls: impl Iterator<Item = String>,
    connect: impl FnMut(String) -> S,
) -> Balance<S, R> {
    let balancer = Balancer::new(seeded()).unwrap();
    balancer.update_with(urls, connect).unwrap();
    Balance::new(balancer)
}

fn is_failure<B, E>(result: &Result<Response<B>, E>) -> bool {
    result
        .as_ref()
        .map_or(true, |it| matches!(ByStatus::classify(it.status(), it.headers()), Verdict::Failure(_)))
}

fn target(case: &Case, url: &str) -> (Method, String) {
    let (method, name) = if case.is_post { (Method::POST, "Place") } else { (Method::GET, "Get") };
    (method, format!("{url}/shop.Orders/{name}"))
}

fn by_hyper<S, B>(case: &Case, url: &str, service: S) -> Caller
where
    S: Service<Request<Body>, Response = Response<B>, Future: Send> + Clone + Send + 'static,
    B: http_body::Body<Error: Debug, Data: Send> + Send,
{
    let (method, url) = target(case, url);
    Box::new(move || {
        let request = Request::builder().method(&method).uri(&url).body(Body::empty()).unwrap();
        let response = service.clone().oneshot(request);
        Box::pin(async move {
            let Some(response) = response.await.ok() else { return false };
            (response.status() == 200, text(response).await).0
        })
    })
}

fn by_reqwest<S>(case: &Case, url: &str, service: S) -> Caller
where
    S: Service<reqwest::Request, Response = reqwest::Response, Future: Send> + Clone + Send + 'static,
{
    let ((method, url), limit) = (target(case, url), case.limit.filter(|_| url == "http://orders"));
    Box::new(move || {
        let mut request = reqwest::Request::new(method.clone(), url.parse().unwrap());
        *request.timeout_mut() = limit;
        let response = service.clone().oneshot(request);
        Box::pin(async move {
            let Some(response) = response.await.ok() else { return false };
            response.status() == 200 && response.bytes().await.is_ok()
        })
    })
}

fn by_tonic<S, B>(case: &Case, channel: S) -> Caller
where
    S: Service<Request<tonic::body::Body>, Response = Response<B>, Error: Into<BoxError>, Future: Send>
        + Clone
        + Send
        + 'static,
    B: http_body::Body<Data = bytes::Bytes, Error: Into<BoxError> + Send> + Send + 'static,
{
    let (orders, is_post, limit) = (OrdersClient::new(channel), case.is_post, case.limit);
    Box::new(move || {
        let (mut orders, mut request) = (orders.clone(), tonic::Request::new(Order { id: 7 }));
        limit.inspect(|limit| request.set_timeout(*limit));
        Box::pin(async move {
            if is_post { orders.place(request).await } else { orders.get(request).await }.is_ok()
        })
    })
}
