//! One turn of load.

use std::process::Command;

use quorate_benches::setting;

use crate::proxies::{Proxy, file};

pub(crate) struct Report {
    pub(crate) per_second: f64,
    pub(crate) p99_millis: f64,
    pub(crate) proxy_cpu_micros: f64,
}

/// Keeps `CONNECTIONS` requests in flight, 64 by default. Panics if any request fails.
///
/// wrk corrects its latencies for coordinated omission, so a slow response also counts for the requests that
/// it delayed.
pub(crate) fn run(proxy: &Proxy) -> Report {
    let script = file(SCRIPT);
    let mut wrk = Command::new(std::env::var_os("QUORATE_WRK").unwrap_or_else(|| "wrk".into()));
    wrk.args([
        "-t1",
        &format!("-c{}", setting("CONNECTIONS", 64)),
        &format!("-d{}", setting("SECONDS_PER_TURN", 1)),
    ]);
    wrk.arg("-s").arg(script.path()).arg(format!("http://{}/users/1", proxy.address));
    let cpu_before = proxy.cpu_micros();
    let output = wrk.output().expect("wrk is installed");
    let cpu = proxy.cpu_micros() - cpu_before;
    let text = String::from_utf8_lossy(&output.stdout);
    let figures =
        Vec::from_iter(text.lines().last().unwrap_or_default().split(' ').flat_map(str::parse::<f64>));
    let [requests, micros, p99_micros, 0.0] = figures[..] else { panic!("requests failed: {output:?}") };
    assert!(requests > 0.0, "no request finished");
    Report {
        per_second: requests * 1e6 / micros,
        p99_millis: p99_micros / 1e3,
        proxy_cpu_micros: cpu / requests,
    }
}

const SCRIPT: &str = "
function done(summary, latency)
  local e = summary.errors
  local errors = e.connect + e.read + e.write + e.status + e.timeout
  io.write(string.format('%d %d %d %d\\n', summary.requests, summary.duration, latency:percentile(99), errors))
end
";
