//! Services, the gateway and the registry as real processes.

use std::net::SocketAddr;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use http::Request;
use tokio::io::{AsyncBufReadExt, BufReader, Lines};
use tokio::process::{Child, ChildStdout, Command};
use tokio::time::Instant;

use crate::fixture::{PROGRAM, dead, one_route, send, soon, until};

const LEASE: Duration = Duration::from_secs(3);
const LIMIT: Duration = Duration::from_secs(4);

struct Process {
    child: Child,
    output: Lines<BufReader<ChildStdout>>,
}

impl Process {
    fn start(command: &mut Command) -> Self {
        let mut child = command.stdout(Stdio::piped()).kill_on_drop(true).spawn().unwrap();
        Self { output: BufReader::new(child.stdout.take().unwrap()).lines(), child }
    }

    async fn line(&mut self) -> String {
        soon(self.output.next_line()).await.unwrap().expect("the process is running")
    }

    /// The address that ends the next line.
    async fn address(&mut self) -> SocketAddr {
        self.line().await.rsplit(' ').next().unwrap().parse().unwrap()
    }
}

fn program(arguments: &[&str]) -> Command {
    let mut command = Command::new(PROGRAM);
    command.args(["--threads", "1"]).args(arguments);
    command
}

fn free_address() -> SocketAddr {
    dead().local_addr().unwrap()
}

/// The backends that the gateway has, healthy or not.
async fn listed(admin: SocketAddr) -> Vec<SocketAddr> {
    let metrics = send(admin, Request::get("/metrics"), "").await.into_body();
    let series = metrics.lines().filter_map(|line| line.strip_prefix("gateway_backend_healthy{backend=\""));
    series.map(|rest| rest.split('"').next().unwrap().parse().unwrap()).collect()
}

/// A busy machine can delay any process, so a run that is only late is repeated.
async fn assert_within_limit(run: impl AsyncFn() -> Duration) {
    for _ in 0..3 {
        if run().await < LIMIT {
            return;
        }
    }
    panic!("a killed service stayed for {LIMIT:?} or longer in each of three runs");
}

/// Returns the longest time that a killed service stayed. `start_registry` returns once the registry has a leader.
async fn killed_services_leave(
    directory: &Path,
    source: &str,
    start_registry: impl AsyncFn() -> Process,
) -> Duration {
    let mut registry = start_registry().await;
    let (config, top) = (directory.join("gateway.toml"), "listen = '127.0.0.1:0'\nadmin = '127.0.0.1:0'");
    std::fs::write(&config, one_route(&[], top, "").replace("app", "users")).unwrap();
    let mut gateway = Process::start(program(&["serve", source]).arg(config));
    let (front, admin) = (gateway.address().await, gateway.address().await);
    let mut services = Vec::new();
    for _ in 0..4 {
        let lease = format!("--lease={LEASE:?}");
        let mut service = Process::start(&mut program(&["service", "users", "127.0.0.1:0", source, &lease]));
        services.push((service.address().await, service));
    }
    until(async || listed(admin).await.len() == 4).await;

    // Until one service has left, the others stay listed and requests succeed.
    let leaves = async |when: &str, killed: SocketAddr, others: usize| {
        let start = Instant::now();
        until(async || {
            let listed = listed(admin).await;
            assert_eq!(listed.iter().filter(|backend| **backend != killed).count(), others, "{when}");
            assert_eq!(send(front, Request::get("/users/1"), "").await.status(), 200, "{when}");
            !listed.contains(&killed)
        })
        .await;
        println!("killed {when}: left after {:?}", start.elapsed());
        start.elapsed()
    };
    let mut kill = async || {
        let (address, mut service): (_, Process) = services.pop().unwrap();
        service.child.kill().await.unwrap();
        address
    };
    let before = leaves("before the restart", kill().await, 3).await;

    registry.child.kill().await.unwrap();
    let (killed, outage) = (kill().await, Instant::now());
    until(async || {
        assert_eq!(listed(admin).await.len(), 3, "the last good list stays");
        outage.elapsed() > LEASE
    })
    .await;
    let _registry = start_registry().await;
    let during = leaves("during the outage", killed, 2).await;
    before.max(during).max(leaves("after the restart", kill().await, 1).await)
}

#[tokio::test]
async fn killed_services_leave_the_embedded_registry_within_their_lease_and_a_second() {
    assert_within_limit(on_the_embedded_registry).await;
}

async fn on_the_embedded_registry() -> Duration {
    let (directory, servers) = (tempfile::tempdir().unwrap(), format!("1={}", free_address()));
    let start = async || {
        let mut registry =
            Process::start(program(&["registry", &servers, "--data"]).arg(directory.path().join("data")));
        while !registry.line().await.contains("leader") {}
        registry
    };
    killed_services_leave(directory.path(), &format!("--registry={servers}"), start).await
}

#[tokio::test]
async fn bad_registry_arguments_are_explained() {
    let directory = tempfile::tempdir().unwrap();
    for (arguments, wanted) in [
        (&["registry", "127.0.0.1:1", "--data=d"][..], "expected ID=ADDRESS"),
        (&["registry", "2=127.0.0.1:0", "--data=d"], "--id 1 is not in the list"),
        (&["registry", "1=127.0.0.1:0,1=127.0.0.1:0", "--data=d"], "repeats an ID"),
        (&["service", "users", "127.0.0.1:0", "--registry=1=127.0.0.1:0", "--etcd=x"], "cannot be used with"),
    ] {
        let output =
            soon(program(arguments).current_dir(&directory).kill_on_drop(true).output()).await.unwrap();
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && message.contains(wanted), "{arguments:?}: {message}");
    }
}

#[cfg(feature = "etcd")]
mod servers {
    use quorate_example_gateway::{Body, fetch};

    use super::*;

    #[tokio::test]
    #[ignore = "needs etcd"]
    async fn killed_services_leave_etcd_within_their_lease_and_a_second() {
        assert_within_limit(on_etcd).await;
    }

    async fn on_etcd() -> Duration {
        let (directory, address) = (tempfile::tempdir().unwrap(), free_address());
        let (client, peer) = (format!("http://{address}"), format!("http://{}", free_address()));
        let start = async || {
            let mut etcd = Command::new("etcd");
            etcd.current_dir(&directory)
                .stderr(Stdio::null())
                .arg(format!("--initial-cluster=default={peer}"));
            etcd.args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer]);
            etcd.args(["--listen-client-urls", &client, "--advertise-client-urls", &client]);
            // A new leader adds its election timeout to each lease.
            etcd.args(["--election-timeout=200", "--heartbeat-interval=20"]);
            let etcd = Process::start(&mut etcd);
            until(async || {
                let health = fetch(address, Request::get("/health").body(Body::default()).unwrap()).await;
                health.is_ok_and(|response| response.status() == 200)
            })
            .await;
            etcd
        };
        killed_services_leave(directory.path(), &format!("--etcd={address}"), start).await
    }
}
