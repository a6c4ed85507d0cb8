//! Prometheus metrics.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use http::StatusCode;
use prometheus::core::Collector;
use prometheus::{
    Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGaugeVec, Opts, Registry, Result,
    TextEncoder, exponential_buckets,
};
use quorate_balance::BackendState;
use quorate_resilience::clock::{Clock, TokioClock};
use tokio::time::Instant;

use crate::upstream::Upstream;

#[derive(Clone)]
pub(crate) struct Metrics {
    requests: IntCounterVec,
    latency: HistogramVec,
    pub(crate) retries: IntCounterVec,
}

/// A route's most used series, which saves their lookup.
#[derive(Default)]
pub(crate) struct RouteSeries {
    ok: OnceLock<IntCounter>,
    latency: OnceLock<Histogram>,
}

/// Records a request when it is dropped, so that one whose client has gone is counted too.
pub(crate) struct Timing<'a> {
    metrics: &'a Metrics,
    route: &'a str,
    series: &'a RouteSeries,
    start: Instant,
    pub(crate) status: StatusCode,
}

impl Drop for Timing<'_> {
    fn drop(&mut self) {
        self.metrics.record(self.route, self.series, self.status, self.start.elapsed());
    }
}

/// The status that nginx logs for an abandoned request.
const CLIENT_CLOSED: StatusCode = match StatusCode::from_u16(499) {
    Ok(status) => status,
    Err(_) => unreachable!(),
};

impl Metrics {
    pub(crate) fn new() -> Result<Self> {
        let counter = |name, help, labels| IntCounterVec::new(Opts::new(name, help), labels);
        let latency = HistogramOpts::new("gateway_request_duration_seconds", "Time to the response head.");
        Ok(Self {
            requests: counter(
                "gateway_requests_total",
                "Requests, by response status. 499 means that the client left first.",
                &["route", "status"],
            )?,
            latency: HistogramVec::new(latency.buckets(exponential_buckets(0.00025, 4.0, 9)?), &["route"])?,
            retries: counter("gateway_retries_total", "Attempts after a request's first.", &["upstream"])?,
        })
    }

    /// `route` comes from the configuration, so clients cannot create label values.
    pub(crate) fn begin<'a>(&'a self, route: &'a str, series: &'a RouteSeries) -> Timing<'a> {
        Timing { metrics: self, route, series, start: Instant::now(), status: CLIENT_CLOSED }
    }

    fn record(&self, route: &str, series: &RouteSeries, status: StatusCode, took: Duration) {
        let requests = || self.requests.with_label_values(&[route, status.as_str()]);
        if status == StatusCode::OK {
            series.ok.get_or_init(requests).inc()
        } else {
            requests().inc()
        }
        series.latency.get_or_init(|| self.latency.with_label_values(&[route])).observe(took.as_secs_f64());
    }

    /// Returns the text exposition format. Gauges are read afresh, so removed backends leave no series
    /// behind.
    pub(crate) fn render(&self, upstreams: &BTreeMap<String, Arc<Upstream>>) -> Result<String> {
        let gauge = |name, help, labels| IntGaugeVec::new(Opts::new(name, help), labels);
        let healthy =
            gauge("gateway_backend_healthy", "1 if the backend is in rotation.", &["upstream", "backend"])?;
        let in_flight = gauge("gateway_backend_in_flight", "Requests in flight.", &["upstream", "backend"])?;
        let open =
            gauge("gateway_breaker_open", "1 if the circuit breaker rejects requests.", &["upstream"])?;
        for (name, upstream) in upstreams {
            open.with_label_values(&[name])
                .set((!upstream.breaker.would_admit(TokioClock::new().now())).into());
            for backend in upstream.balancer().status() {
                let labels = [name, &backend.name];
                healthy.with_label_values(&labels).set((backend.state == BackendState::Healthy).into());
                in_flight.with_label_values(&labels).set(backend.in_flight.into());
            }
        }
        let collectors: [Box<dyn Collector>; 6] = [
            Box::new(self.requests.clone()),
            Box::new(self.latency.clone()),
            Box::new(self.retries.clone()),
            Box::new(healthy),
            Box::new(in_flight),
            Box::new(open),
        ];
        let registry = Registry::new();
        collectors.into_iter().try_for_each(|collector| registry.register(collector))?;
        TextEncoder::new().encode_to_string(&registry.gather())
    }
}
