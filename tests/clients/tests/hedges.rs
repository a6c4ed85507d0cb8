//! Attempts that start beside a slow one, with the balanced client and with `ClientLayer` around `Balance`.

use std::future::pending;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use http::{Request, Response, Version};
use http_body_util::BodyExt;
use quorate_balance::client::{ClientConfig, ReplayBody};
use quorate_balance::{Backend, Balance, Balancer, Client, Policy};
use quorate_client_tests::{Order, OrdersClient};
use quorate_resilience::http_middleware::{ClientLayer, ReplayService};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tower::{Layer, ServiceExt, service_fn};

use crate::scripted::{Script, scripted, step_clock};
use crate::support::*;

const SECOND: Duration = Duration::from_secs(1);

async fn answer(is_frozen: bool) -> Response<Body> {
    if is_frozen { pending().await } else { status(200) }
}

fn backend(role: &'static str) -> Mock {
    Mock::new(service_fn(move |_| async move {
        match role {
            "down" => Err(io::Error::from(ErrorKind::ConnectionRefused).into()),
            _ => Ok(answer(role == "frozen").await),
        }
    }))
}

/// A gRPC call that is not idempotent.
fn write() -> Request<Body> {
    let mut call = grpc(None, Body::empty());
    *call.uri_mut() = "/bad".parse().unwrap();
    call
}

fn layered(balancer: &Balancer<Mock>) -> ReplayService<Balance<Mock, Request<Body>>, Body> {
    let layer = ClientLayer::new().with_body(Body::new).idempotent_if(|head| head.uri != "/bad");
    layer.layer(Balance::new(balancer.clone()))
}

#[tokio::test(start_paused = true)]
async fn a_hedge_goes_to_a_backend_that_arrives_later() {
    let lists = stream::iter([(0, "frozen:1"), (12, "good:1")]).then(async |(after, address)| {
        sleep(after * SECOND).await;
        [address]
    });
    let client = mock(round_robin().idempotent_if(|_| true), |host, _| answer(host == "frozen"));
    let client = client.follow::<&str, _>(lists).unwrap();
    timeout(30 * SECOND, client.send(grpc(None, Body::empty()))).await.unwrap().unwrap();

    let balancer = Balancer::new(Policy::RoundRobin).unwrap();
    balancer.update_with(["frozen"], backend).unwrap();
    let call = tokio::spawn(layered(&balancer).oneshot(grpc(None, Body::empty())));
    sleep(12 * SECOND).await;
    balancer.update_with(["good"], backend).unwrap();
    timeout(18 * SECOND, call).await.unwrap().unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn refused_connections_do_not_use_up_the_hedges() {
    // The backends take these roles in the order of their first requests.
    let connector = || {
        let seen = Log::<String>::default();
        move |name: String| {
            let seen = seen.clone();
            Mock::new(service_fn(move |request| {
                let mut seen = seen.lock().unwrap();
                if !seen.contains(&name) {
                    seen.push(name.clone());
                }
                let position = seen.iter().position(|other| *other == name).unwrap();
                backend(["down", "down", "frozen", "good"][position]).oneshot(request)
            }))
        }
    };
    let names = ["a:1", "b:1", "c:1", "d:1"];
    for deadline in [None, Some("60S")] {
        let connect = connector();
        let client = round_robin().idempotent_if(|_| true).transport(move |address| {
            connect(address.to_string()).map_request(|request: Request<ReplayBody>| request.map(Body::new))
        });
        let call = client.backends(names).unwrap().send(grpc(deadline, Body::empty()));
        timeout(21 * SECOND, call).await.unwrap().unwrap();

        let (balancer, connect) = (Balancer::new(Policy::RoundRobin).unwrap(), connector());
        balancer.update_with(names, |name: &str| connect(name.into())).unwrap();
        timeout(21 * SECOND, layered(&balancer).oneshot(grpc(deadline, Body::empty())))
            .await
            .unwrap()
            .unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn many_hedges_go_to_a_backend_with_old_errors() {
    let respond = async |is_frozen, is_bad| match is_bad {
        true => status(if is_frozen { 200 } else { 500 }),
        false => answer(is_frozen).await,
    };
    let bad = || Request::post("/bad").body(Body::empty()).unwrap();
    for deadline in [None, Some("60S")] {
        let balancer =
            mock_backends(&["a", "b"], move |name, request| respond(name == "a", request.uri() == "/bad"));
        let client = round_robin().idempotent_if(|head| head.uri != "/bad");
        let client = mock(client, move |host, request| respond(host == "a", request.uri().path() == "/bad"));
        let (client, service) = (client.backends(["a:1", "b:1"]).unwrap(), layered(&balancer));
        for _ in 0..4 {
            client.send(bad()).await.unwrap();
            service.clone().oneshot(bad()).await.unwrap();
        }
        sleep(600 * SECOND).await;
        let calls = (0..100).map(async |_| {
            let request = || grpc(deadline, Body::empty());
            tokio::try_join!(client.send(request()), service.clone().oneshot(request())).unwrap();
        });
        timeout(21 * SECOND, join_all(calls)).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn equally_busy_backends_are_not_ejected() {
    let balancer = mock_backends(&["a", "b", "c"], |_, _| async {
        sleep(20 * SECOND).await;
        status(200)
    });
    let service = ClientLayer::new().with_body(Body::new).layer(Balance::new(balancer.clone()));
    let results = join_all((0..15).map(|_| service.clone().oneshot(grpc(None, Body::empty())))).await;
    assert!(results.iter().all(Result::is_ok));
    assert!(ejected(&balancer).is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_hedge_goes_to_a_backend_whose_last_call_was_given_up_long_ago() {
    let balancer = mock_backends(&["a", "b"], |name, request| answer(name == "a" || request.uri() == "/bad"));
    join_all((0..2).map(|_| timeout(2 * SECOND, layered(&balancer).oneshot(write())))).await;
    sleep(600 * SECOND).await;
    // The next call then goes to a.
    while balancer.pick().unwrap().name() != "b" {}
    layered(&balancer).oneshot(grpc(Some("60S"), Body::empty())).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_budget_ends_no_call_that_waits_for_a_paused_backend() {
    let standby = Backend::from("down:1").with_priority(1);
    for (backends, deadline) in [(vec!["a:1".into()], Some("60S")), (vec!["a:1".into(), standby], None)] {
        let resumes = Instant::now() + 25 * SECOND;
        let client = round_robin().idempotent_if(|_| true).transport(move |address| {
            let is_down = address.host() == "down";
            service_fn(move |request: Request<ReplayBody>| async move {
                if is_down {
                    sleep(SECOND / 500).await;
                    return Err(io::Error::from(ErrorKind::ConnectionRefused));
                } else if request.uri().path() != "/bad" {
                    sleep_until(resumes).await;
                }
                Ok(Response::builder().version(Version::HTTP_2).body(Body::empty()).unwrap())
            })
        });
        let client = client.backends::<&str>(backends).unwrap();
        client.send(write()).await.unwrap();
        let results = join_all((0..500).map(|_| client.send(grpc(deadline, Body::empty())))).await;
        assert!(results.iter().all(Result::is_ok));
    }
}

#[tokio::test(start_paused = true)]
async fn an_overtaken_attempt_counts_once_against_its_backend() {
    let balancer = mock_backends(&["a", "b"], |name, _| answer(name == "a"));
    join_all((0..6).map(|_| layered(&balancer).oneshot(grpc(None, Body::empty())))).await;
    assert!(ejected(&balancer).is_empty());
}

/// Answers `time` after the request's end.
async fn slow(request: Request<impl http_body::Body>, time: Duration) -> Response<Body> {
    let is_complete = request.into_body().collect().await.is_ok();
    sleep(time).await;
    status(if is_complete { 200 } else { 400 })
}

#[tokio::test(start_paused = true)]
async fn an_upload_that_advances_is_not_cut() {
    let client = mock(Client::builder(), |_, request| slow(request, SECOND)).backends(["a:1"]).unwrap();
    let layered = layered(&mock_backends(&["a"], |_, request| slow(request, SECOND)));
    let ((first, to_client), (second, to_layer)) = (stream(), stream());
    let (direct, layered, ()) =
        tokio::join!(client.send(grpc(None, to_client)), layered.oneshot(grpc(None, to_layer)), async move {
            for _ in 0..6 {
                sleep(20 * SECOND).await;
                first.send(Ok("part")).await.and(second.send(Ok("part")).await).unwrap();
            }
        });
    assert_eq!([direct.unwrap().status(), layered.unwrap().status()], [200; 2]);
}

#[tokio::test(start_paused = true)]
async fn an_attempt_is_not_cut_if_no_better_one_can_follow() {
    for (attempts, backends) in [(1, &["a:1", "b:1"][..]), (3, &["a:1"])] {
        let mut config = ClientConfig::default();
        (config.attempts, config.timeout) = (attempts, 60 * SECOND);
        let builder = mock(Client::builder().config(config), |_, request| slow(request, 45 * SECOND));
        builder.backends(backends.to_vec()).unwrap().get("/").await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_leaves_a_dead_http2_connection_to_its_only_backend() {
    step_clock();
    let (server, connections) = (scripted(Script::Work, false, Log::default()).await, Count::default());
    let relay = raw(move |mut stream| {
        let (server, lifetime) = (server.clone(), if connections.add() == 0 { SECOND } else { 100 * SECOND });
        async move {
            let mut server = tokio::net::TcpStream::connect(server).await.unwrap();
            stream.set_nodelay(true).and(server.set_nodelay(true)).unwrap();
            let _ = timeout(lifetime, tokio::io::copy_bidirectional(&mut stream, &mut server)).await;
            pending::<()>().await;
        }
    });
    let client = Client::builder().idempotent_if(|_| true).backends([relay.await]).unwrap();
    for _ in 0..2 {
        let mut request = tonic::Request::new(Order { id: 7 });
        request.set_timeout(30 * SECOND);
        OrdersClient::new(client.clone()).get(request).await.unwrap();
        sleep(2 * SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn requests_that_queue_for_a_worker_have_the_users_limit() {
    for (requests, time) in [(1600, SECOND), (30, 45 * SECOND)] {
        let workers = [20, 20].map(|count| Arc::new(Semaphore::new(count)));
        let client = mock(round_robin().timeout(60 * SECOND), move |host, _| {
            let workers = workers[usize::from(host == "a")].clone();
            async move {
                let _worker = workers.acquire().await;
                sleep(time).await;
                status(200)
            }
        });
        let client = client.backends(["a:1", "b:1"]).unwrap();
        let results = join_all((0..requests).map(|_| tokio::spawn(client.get("/")))).await;
        assert!(results.into_iter().all(|result| result.unwrap().is_ok()));
    }
}

#[tokio::test(start_paused = true)]
async fn a_backend_whose_attempts_are_overtaken_is_ejected() {
    let balancer = mock_backends(&["a", "b", "c"], |name, _| answer(name == "a"));
    let client = mock(round_robin().idempotent_if(|_| true), |host, _| answer(host == "a"));
    let client = client.backends(["a:1", "b:1", "c:1"]).unwrap();
    let service = layered(&balancer);
    for _ in 0..60 {
        tokio::spawn(service.clone().oneshot(grpc(Some("30S"), Body::empty())));
        tokio::spawn(client.send(grpc(Some("30S"), Body::empty())));
        sleep(SECOND / 3).await;
    }
    assert_eq!([ejected(&balancer), ejected(client.balancer())], [["a"], ["a:1"]]);
}

/// What one attempt gets: a gRPC status after so many seconds.
#[derive(Clone, Copy, Debug)]
struct Reply(u32, &'static str);

const STUCK: Reply = Reply(1_000_000, "0");

struct Timeline {
    deadline: Option<&'static str>,
    replies: &'static [Reply],
    /// The seconds at which the attempts start.
    starts: &'static [u64],
    /// The second at which the call ends, and its status. `None` is a timeout.
    end: (u64, Option<&'static str>),
}

#[tokio::test(start_paused = true)]
async fn attempts_start_and_end_as_the_manual_says() {
    let minute = Some("60S");
    for Timeline { deadline, replies, starts, end } in [
        // A stuck handler, and a slow but sound one.
        Timeline {
            deadline: minute,
            replies: &[STUCK, Reply(1, "0")],
            starts: &[0, 20],
            end: (21, Some("0")),
        },
        Timeline {
            deadline: minute,
            replies: &[Reply(25, "0"), STUCK],
            starts: &[0, 20],
            end: (25, Some("0")),
        },
        Timeline { deadline: minute, replies: &[STUCK; 3], starts: &[0, 20, 40], end: (60, None) },
        // The share is at least 10 s, also without a deadline.
        Timeline { deadline: Some("15S"), replies: &[STUCK; 2], starts: &[0, 10], end: (15, None) },
        Timeline { deadline: Some("10S"), replies: &[STUCK], starts: &[0], end: (10, None) },
        Timeline { deadline: None, replies: &[STUCK, Reply(0, "0")], starts: &[0, 10], end: (10, Some("0")) },
        // A hedge that fails is replaced at once, and does not end the first attempt.
        Timeline {
            deadline: minute,
            replies: &[Reply(50, "0"), Reply(1, "14"), Reply(1, "14")],
            starts: &[0, 20, 21],
            end: (50, Some("0")),
        },
        // A hedge's failure is held, even if no retry can change it.
        Timeline {
            deadline: None,
            replies: &[Reply(40, "0"), Reply(1, "13")],
            starts: &[0, 10],
            end: (40, Some("0")),
        },
        Timeline {
            deadline: minute,
            replies: &[STUCK, Reply(1, "13")],
            starts: &[0, 20],
            end: (60, Some("13")),
        },
        // A call that is declared idempotent is a read, so `NOT_FOUND` ends it.
        Timeline { deadline: None, replies: &[STUCK, Reply(1, "5")], starts: &[0, 10], end: (11, Some("5")) },
    ] {
        for is_layer in [false, true] {
            let (start, log) = (Instant::now(), Log::<u64>::default());
            let seen = log.clone();
            let respond = move || {
                let mut seen = seen.lock().unwrap();
                let Reply(seconds, code) = replies[seen.len()];
                seen.push(start.elapsed().as_secs());
                async move {
                    sleep(seconds * SECOND).await;
                    Response::builder().header("grpc-status", code).body(Body::empty()).unwrap()
                }
            };
            let request = grpc(deadline, Body::empty());
            let headers = if is_layer {
                let balancer = mock_backends(&["a", "b", "c", "d"], move |_, _| respond());
                layered(&balancer).oneshot(request).await.map(|response| response.headers().clone())
            } else {
                let client = mock(round_robin().idempotent_if(|_| true), move |_, _| respond());
                let client = client.backends(["a:1", "b:1", "c:1", "d:1"]).unwrap();
                client.send(request).await.map(|response| response.headers().clone())
            };
            assert!(headers.as_ref().err().is_none_or(|error| error.is_timeout()));
            let code = headers.as_ref().ok().map(|headers| headers["grpc-status"].to_str().unwrap());
            assert_eq!((start.elapsed().as_secs(), code), end, "{replies:?}, layer: {is_layer}");
            assert_eq!(*log.lock().unwrap(), starts, "{replies:?}, layer: {is_layer}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_attempt_timeout_cancels_the_attempt_in_place_of_a_hedge() {
    let builder = round_robin().timeout(60 * SECOND).attempt_timeout(12 * SECOND);
    let client = mock(builder, |_, request| slow(request, 13 * SECOND)).backends(["a:1", "b:1"]).unwrap();
    for (request, attempts) in [(Request::new(Body::empty()), 3), (grpc(Some("60S"), Body::empty()), 1)] {
        let start = Instant::now();
        let error = client.send(request).await.unwrap_err();
        assert_eq!((error.is_timeout(), error.attempts()), (true, attempts));
        assert_eq!(start.elapsed().as_secs(), 12 * u64::from(attempts));
    }
}

#[tokio::test(start_paused = true)]
async fn a_body_above_the_replay_limit_is_not_hedged() {
    let count = Count::default();
    let counter = count.clone();
    let respond = move |request: Request<Body>| {
        counter.add();
        slow(request, 25 * SECOND)
    };
    let balancer = mock_backends(&["a", "b"], {
        let respond = respond.clone();
        move |_, request| respond(request)
    });
    let client = mock(round_robin(), move |_, request| respond(request.map(Body::new)));
    let put = || Request::put("/").body(Body::from(vec![0; 2 << 20])).unwrap();
    client.backends(["a:1", "b:1"]).unwrap().send(put()).await.unwrap();
    layered(&balancer).oneshot(put()).await.unwrap();
    assert_eq!(count.get(), 2);
}

#[tokio::test(start_paused = true)]
async fn the_layer_does_not_hedge_an_upload_that_advances() {
    let count = Count::default();
    let counter = count.clone();
    let balancer = mock_backends(&["a", "b"], move |_, request| {
        counter.add();
        slow(request, SECOND)
    });
    // The body is within the replay limit when a hedge would be due, and exceeds it later.
    let parts = stream::iter(0..25).then(|_| async {
        sleep(SECOND).await;
        io::Result::Ok(vec![0_u8; 60_000])
    });
    let request = Request::put("/").body(Body::from_stream(parts)).unwrap();
    assert_eq!(layered(&balancer).oneshot(request).await.unwrap().status(), 200);
    assert_eq!(count.get(), 1);
}
