//! The gateway and its backends as processes, under wrk.

use std::net::SocketAddr;
use std::process::Stdio;

use http::Request;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};

use crate::fixture::{PROGRAM, Port, any_port, metric, one_route, send, soon, until, until_health};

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

    async fn next_address(&mut self) -> SocketAddr {
        let line = soon(self.output.next_line()).await.unwrap().expect("the process starts");
        line.rsplit(' ').next().unwrap().parse().unwrap()
    }

    async fn set_delay(&self, delay: &str) {
        assert_eq!(send(self.address, Request::put(format!("/delay/{delay}")), "").await.status(), 200);
    }
}

fn spawn(program: &str, arguments: &[&str]) -> Child {
    Command::new(program).args(arguments).stdout(Stdio::piped()).kill_on_drop(true).spawn().expect(program)
}

async fn signal(child: &Child, name: &str) {
    let script = format!("kill -{name} {}", child.id().unwrap());
    assert!(spawn("sh", &["-c", &script]).wait().await.unwrap().success());
}

#[tokio::test]
#[ignore = "needs wrk"]
async fn no_request_fails_while_backends_are_killed_slowed_and_restarted() {
    let ports = [(); 3].map(|()| Port::reserve());
    let (addresses, mut backends) = (ports.each_ref().map(|port| port.address), Vec::new());
    for address in addresses {
        backends.push(Process::users(address).await);
    }
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("gateway.toml");
    let keys = "timeout = '1s'\nhealth_path = '/health'\nchecks = { every = '200ms' }";
    std::fs::write(&path, one_route(&addresses, "listen = '127.0.0.1:0'\nadmin = '127.0.0.1:0'", keys))
        .unwrap();
    let mut gateway = Process::start(&["serve", path.to_str().unwrap()]).await;
    let admin = gateway.next_address().await;

    let url = format!("http://{}/users/1", gateway.address);
    let wrk = std::env::var("QUORATE_WRK").unwrap_or_else(|_| "wrk".into());
    let wrk = spawn(&wrk, &["-t1", "-c32", "-d10m", "--timeout", "10s", &url]);
    let served = async || metric(admin, r#"gateway_requests_total{route="all",status="200"}"#).await;
    let serve_more = async || {
        let target = served().await + 1_000.0;
        until(async || served().await >= target).await;
    };
    serve_more().await;

    // Each backend is the only survivor once. The others are killed as soon as it is back, before any check notices.
    for survivor in 0..3 {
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

    // Each backend becomes slow, then slower than the timeout, and then stops altogether.
    for backend in &backends {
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
    println!("{report}{}", send(admin, Request::get("/metrics"), "").await.body());
    assert!(
        report.contains("requests in") && !report.contains("Non-2xx") && !report.contains("Socket errors")
    );
}
