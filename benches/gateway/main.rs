//! The example gateway beside HAProxy with `leastconn`, under wrk on loopback.
//!
//! It needs Linux, two cores, `haproxy`, `wrk` and `taskset`. Each proxy runs one thread on the first core.
//! wrk and the five backends share the other cores. Both proxies reuse connections, check health, retry on
//! another backend, cap their load and add forwarding headers. The gateway also has a circuit breaker and
//! records metrics.
//!
//! The binary runs itself as the gateway, and serves the backends. `SECONDS_PER_TURN` defaults to 1.

mod proxies;
mod wrk;

use std::net::SocketAddr;
use std::process::ExitCode;
use std::time::Duration;

use quorate_benches::{Better, Row, alternate, median, selected, versus};
use quorate_example_gateway::{Server, Service};

use self::proxies::Proxy;
use self::wrk::Report;

/// Set in the process that runs the gateway's command line.
const AS_GATEWAY: &str = "QUORATE_BENCH_GATEWAY";

fn main() -> ExitCode {
    if std::env::var_os(AS_GATEWAY).is_some() {
        return quorate_example_gateway::main();
    }
    let (throughput, slow) = ("gateway/throughput", "gateway/one_slow_backend");
    if !selected(throughput) && !selected(slow) {
        return ExitCode::SUCCESS;
    }
    let peer_name = proxies::haproxy_name();
    let proxy_core = proxies::reserve_core();
    if selected(throughput) {
        compare(throughput, [0; 5], &proxy_core, &peer_name);
    }
    if selected(slow) {
        compare(slow, [5, 5, 5, 5, 50], &proxy_core, &peer_name);
    }
    ExitCode::SUCCESS
}

fn compare(name: &str, delays_millis: [u64; 5], proxy_core: &str, peer_name: &str) {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("threads can be started");
    let start = |delay| Service::Users.start(([127, 0, 0, 1], 0).into(), Duration::from_millis(delay));
    let servers = delays_millis.map(|delay| runtime.block_on(start(delay)).expect("a free port"));
    let backends: [SocketAddr; 5] = servers.each_ref().map(Server::address);
    let (ours, peer) = (Proxy::gateway(&backends, proxy_core), Proxy::haproxy(&backends, proxy_core));

    let turns = alternate(5, [&mut || wrk::run(&ours), &mut || wrk::run(&peer)]);
    let medians = |figure: fn(&Report) -> f64| turns.each_ref().map(|turns| median(turns.iter().map(figure)));
    let [ours, peer] = medians(|report| report.per_second);
    let row =
        Row { name: &format!("{name}/rate"), ours, peer, peer_name, unit: "req/s", better: Better::Higher };
    println!("{row}");
    let [ours, peer] = medians(|report| report.p99_millis);
    versus(&format!("{name}/p99"), ours, peer, peer_name, "ms");
    let [ours, peer] = medians(|report| report.proxy_cpu_micros);
    versus(&format!("{name}/proxy_cpu"), ours, peer, peer_name, "us_cpu/req");
}
