//! The gateway and its backends as processes: signals, logs, and load from wrk.

use std::net::SocketAddr;
use std::process::Stdio;
use std::time::Duration;

use futures_util::future::join_all;
use http::{Request, Response};
use quorate_example_gateway::{Limits, Server, full};
use quorate_test_support::port::Port;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::net::{TcpListener, TcpStream};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::{Instant, MissedTickBehavior, interval};

use crate::fixture::{PROGRAM, answering, any_port, metric, one_route, send, soon, until, until_health};
use crate::outages::POLICIES;
use crate::raw::{OK, Peer};

struct Process {
    child: Child,
    output: Lines<BufReader<ChildStdout>>,
    address: SocketAddr,
}

impl Process {
    async fn start(arguments: &[&str]) -> Self {
        let mut child = spawn(PROGRAM, arguments);
        let output = BufReader::new(child.stdout.take().unwrap()).lines();
        let mut process = Self { child, output, address: any_port() };
        process.address = process.next_address().await;
        process
    }

    async fn users(address: SocketAddr) -> Self {
        Self::start(&["service", "users", &address.to_string(), "--delay", "2ms", "--threads", "1"]).await
    }

    /// Returns a gateway and its admin address.
    async fn gateway(backends: &[SocketAddr], top: &str, upstream: &str) -> (Self, SocketAddr) {
        let (file, top) = (
            tempfile::NamedTempFile::new().unwrap(),
            format!("listen = '127.0.0.1:0'\nadmin = '127.0.0.1:0'\n{top}"),
        );
        std::fs::write(&file, one_route(backends, &top, upstream)).unwrap();
        let mut gateway = Self::start(&["serve", file.path().to_str().unwrap()]).await;
        let admin = gateway.next_address().await;
        (gateway, admin)
    }

    async fn next_address(&mut self) -> SocketAddr {
        let line = soon(self.output.next_line()).await.unwrap().expect("the process starts");
        line.rsplit(' ').next().unwrap().parse().unwrap()
    }

    async fn set_delay(&self, delay: &str) {
        assert_eq!(send(self.address, Request::put(format!("/delay/{delay}")), "").await.status(), 200);
    }
}

fn spawn(program: &str, arguments: &[&str]) -> Child {
    let mut command = Command::new(program);
    command
        .args(arguments)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .expect(program)
}

async fn signal(child: &Child, name: &str) {
    let script = format!("kill -{name} {}", child.id().unwrap());
    assert!(spawn("sh", &["-c", &script]).wait().await.unwrap().success());
}

#[tokio::test]
async fn sigterm_lets_requests_in_flight_finish_until_the_drain_timeout() {
    for (top, is_answered) in [("", true), ("drain_timeout = '10ms'", false)] {
        let listener = TcpListener::bind(any_port()).await.unwrap();
        let (mut gateway, admin) = Process::gateway(&[listener.local_addr().unwrap()], top, "").await;
        let mut idle = Peer::connect(gateway.address, "").await;
        let mut busy = Peer::connect(gateway.address, "POST / HTTP/1.1\r\nhost: a\r\n\r\n").await;
        let (mut backend, _) = Peer::accept(&listener).await;
        signal(&gateway.child, "TERM").await;
        for address in [gateway.address, admin] {
            until(async || TcpStream::connect(address).await.is_err()).await;
        }
        assert_eq!(idle.rest().await.unwrap(), "");
        if is_answered {
            backend.write(OK).await;
            let response = busy.rest().await.unwrap();
            assert!(response.contains("connection: close") && response.ends_with("ok"), "{response}");
            drop((idle, busy));
        }
        assert_eq!(soon(gateway.child.wait()).await.unwrap().code(), Some((!is_answered).into()));
    }
}

#[tokio::test]
async fn sighup_reloads_a_valid_file_and_keeps_requests_and_metrics() {
    let (old, new) = (TcpListener::bind(any_port()).await.unwrap(), answering(200, "new").await);
    let file = tempfile::NamedTempFile::new().unwrap();
    let write = |backend, top| std::fs::write(&file, one_route(&[backend], top, "")).unwrap();
    let listeners = "listen = '127.0.0.1:0'\nadmin = '127.0.0.1:0'";
    write(old.local_addr().unwrap(), listeners);
    let mut gateway = Process::start(&["serve", file.path().to_str().unwrap()]).await;
    let (admin, mut log) =
        (gateway.next_address().await, BufReader::new(gateway.child.stderr.take().unwrap()).lines());
    let mut busy =
        Peer::connect(gateway.address, "POST / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n").await;
    let (mut backend, _) = Peer::accept(&old).await;
    for (top, expected) in
        [("unknown = 1", "not reloaded"), ("", "needs a restart"), (listeners, "INFO reloaded")]
    {
        write(new.address(), top);
        signal(&gateway.child, "HUP").await;
        while !soon(log.next_line()).await.unwrap().unwrap().contains(expected) {}
    }
    assert_eq!(send(gateway.address, Request::get("/"), "").await.body(), "new");
    backend.write(OK).await;
    assert!(busy.rest().await.unwrap().ends_with("ok"));
    assert_eq!(metric(admin, "gateway_requests_total").await, 2.0);
}

#[tokio::test]
async fn backend_failures_are_logged_at_a_limited_rate() {
    let (port, start) = (crate::fixture::dead(), Instant::now());
    let address = port.local_addr().unwrap();
    let (gateway, _) = Process::gateway(&[address], "", "").await;
    for _ in 0..10 {
        assert_eq!(send(gateway.address, Request::get("/"), "").await.status(), 503);
    }
    signal(&gateway.child, "TERM").await;
    let log = String::from_utf8(soon(gateway.child.wait_with_output()).await.unwrap().stderr).unwrap();
    let lines = Vec::from_iter(log.lines().filter(|line| line.contains("backend failed")));
    assert!((1..=start.elapsed().as_secs() + 1).contains(&(lines.len() as u64)), "{log}");
    assert!(["app", &address.to_string(), "refused"].iter().all(|part| lines[0].contains(part)), "{log}");
}

#[tokio::test]
#[ignore = "needs wrk"]
async fn no_request_fails_while_backends_restart_fail_fast_and_freeze() {
    join_all(POLICIES.map(disturb_backends)).await;
}

/// The requests that a gateway has open to all its backends.
async fn requests_in_flight(admin: SocketAddr) -> u64 {
    let metrics = send(admin, Request::get("/metrics"), "").await.into_body();
    let series = metrics.lines().filter(|line| line.starts_with("gateway_backend_in_flight"));
    series.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

async fn disturb_backends(policy: &str) {
    let ports = [(); 3].map(|()| Port::reserve());
    let (addresses, mut backends) = (ports.each_ref().map(|port| port.address), Vec::new());
    for address in addresses {
        backends.push(Process::users(address).await);
    }
    // Only one backend may be ejected. So while two fail, round robin sends half of the requests to a failing
    // one, which is more than the default retry budget pays for.
    let keys = format!(
        "policy = '{policy}'\ntimeout = '1s'\nretry_budget = {{ percent = 100 }}\n\
         health_path = '/health'\nchecks = {{ every = '200ms' }}"
    );
    let (mut gateway, admin) = Process::gateway(&addresses, "", &keys).await;
    let mut log = BufReader::new(gateway.child.stderr.take().unwrap()).lines();
    let name = policy.to_owned();
    tokio::spawn(async move {
        while let Ok(Some(line)) = log.next_line().await {
            println!("{name}: {line}");
        }
    });

    let url = format!("http://{}/users/1", gateway.address);
    let wrk = std::env::var("QUORATE_WRK").unwrap_or_else(|_| "wrk".into());
    let wrk = spawn(&wrk, &["-t1", "-c32", "-d10m", "--timeout", "10s", &url]);
    let served = async || metric(admin, r#"gateway_requests_total{route="all",status="200"}"#).await;
    let serve_more = async || {
        // Rendering the metrics more often would take the CPU from the requests.
        let (target, mut polls) = (served().await + 400.0, interval(Duration::from_millis(100)));
        polls.set_missed_tick_behavior(MissedTickBehavior::Delay);
        until(async || {
            polls.tick().await;
            served().await >= target
        })
        .await;
    };
    // A request that outlived its round could meet each backend while that backend fails, and would rightly
    // fail. So a round begins when the requests of the last round have ended. That is sooner than any check
    // notices a recovery.
    let begin_round = async || {
        signal(&wrk, "STOP").await;
        until(async || requests_in_flight(admin).await == 0).await;
        signal(&wrk, "CONT").await;
    };
    serve_more().await;

    // Each backend is the only survivor once. The others are killed as soon as it is back.
    for survivor in 0..3 {
        begin_round().await;
        for (_, backend) in backends.iter_mut().enumerate().filter(|(index, _)| *index != survivor) {
            backend.child.kill().await.unwrap();
        }
        serve_more().await;
        for index in (0..3).filter(|index| *index != survivor) {
            backends[index] = Process::users(addresses[index]).await;
        }
    }
    let after_kills = metric(admin, "gateway_retries_total").await;
    assert!(after_kills > 0.0, "no request was affected");

    // Each backend is the only one that works once. The others pass their checks, and fail each request at
    // once.
    for survivor in 0..3 {
        begin_round().await;
        let mut failing = Vec::new();
        for (index, status) in (0..3).filter(|index| *index != survivor).zip([500, 503]) {
            backends[index].child.kill().await.unwrap();
            let fail = move |request: Request<_>, _| {
                let status = if request.uri() == "/health" { 200 } else { status };
                std::future::ready(Response::builder().status(status).body(full("")).unwrap())
            };
            failing.push((index, Server::start(addresses[index], Limits::default(), fail).await.unwrap()));
        }
        serve_more().await;
        for (index, server) in failing {
            soon(server.drain()).await;
            backends[index] = Process::users(addresses[index]).await;
        }
    }

    // Each backend becomes slow, then slower than the timeout, and then stops altogether.
    for backend in &backends {
        begin_round().await;
        for delay in ["100ms", "1h"] {
            backend.set_delay(delay).await;
            serve_more().await;
        }
        signal(&backend.child, "STOP").await;
        until_health(admin, backend.address, false).await;
        serve_more().await;
        signal(&backend.child, "CONT").await;
        backend.set_delay("2ms").await;
    }
    serve_more().await;

    signal(&wrk, "INT").await;
    let report = String::from_utf8(soon(wrk.wait_with_output()).await.unwrap().stdout).unwrap();
    println!("{policy}: {report}{}", send(admin, Request::get("/metrics"), "").await.body());
    assert!(
        report.contains("requests in") && !report.contains("Non-2xx") && !report.contains("Socket errors"),
        "{policy}: {report}"
    );
}
