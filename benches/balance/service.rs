//! The tower service beside tower's p2c, over the same backends, with the same load metric and 64 requests in
//! flight.
//!
//! Each turn runs in a Tokio runtime that also runs our background task, so its CPU time is included. tower's
//! balancer is used directly, without the `Buffer` that sharing it between tasks would need.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::{Ready, ready};
use std::hint::black_box;
use std::time::Duration;

use cpu_time::ThreadTime;
use quorate_balance::{Balance, Balancer, Config, Policy};
use quorate_benches::{medians, selected, versus};
use tower::balance::p2c;
use tower::discover::ServiceList;
use tower::load::{CompleteOnResponse, PeakEwmaDiscover, PendingRequestsDiscover};
use tower::{BoxError, Service, ServiceExt, service_fn};

use crate::{COUNT, TURNS};

const IN_FLIGHT: usize = 64;

pub(crate) fn run(size: usize) {
    let backend = service_fn(|request: u64| -> Ready<Result<u64, Infallible>> { ready(Ok(request)) });
    let list = || ServiceList::new::<u64>(vec![backend; size]);
    let complete = CompleteOnResponse::default();
    let (initial, decay) = (Duration::from_millis(1), Duration::from_secs(10));
    compare("power_of_two", Policy::PowerOfTwo, size, backend, || {
        p2c::Balance::new(PendingRequestsDiscover::new(list(), complete))
    });
    compare("peak_ewma", Policy::PeakEwma, size, backend, || {
        p2c::Balance::new(PeakEwmaDiscover::new::<u64>(list(), initial, decay, complete))
    });
}

fn compare<B, P>(policy_name: &str, policy: Policy, size: usize, backend: B, peer: impl FnOnce() -> P)
where
    B: Service<u64, Response = u64, Error = Infallible> + Clone + Send + Sync + 'static,
    P: Service<u64, Response = u64, Error = BoxError>,
{
    let name = format!("balance/service/{policy_name}/backends={size}");
    if !selected(&name) {
        return;
    }
    let runtime =
        || tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime starts");
    let (our_runtime, peer_runtime) = (runtime(), runtime());
    // Successes are then reported to outlier detection several times in each turn, so no median leaves that
    // cost out.
    let mut config = Config::from(policy);
    config.outliers.every = Duration::from_millis(200);
    let balancer = our_runtime.block_on(async { Balancer::new(config) }).expect("valid config");
    balancer.update_with(0..size, |_: usize| backend.clone()).expect("short list");
    let (mut ours, mut peer) = (Balance::new(balancer), peer());
    let [ours, peer] = medians(
        TURNS,
        [&mut || our_runtime.block_on(turn(&mut ours)), &mut || peer_runtime.block_on(turn(&mut peer))],
    );
    versus(&name, ours, peer, "tower-0.5.3-p2c", "ns_cpu/op");
}

/// Returns the CPU nanoseconds per request.
async fn turn<S: Service<u64, Response = u64, Error = BoxError>>(service: &mut S) -> f64 {
    let (mut in_flight, count) = (VecDeque::with_capacity(IN_FLIGHT), 5 * COUNT);
    let start = ThreadTime::now();
    for request in 0..count {
        in_flight.push_back(service.ready().await.expect("a usable backend").call(request));
        if in_flight.len() == IN_FLIGHT {
            black_box(in_flight.pop_front().expect("it is full").await.expect("backends do not fail"));
        }
        if request % 4_096 == 0 {
            tokio::task::yield_now().await;
        }
    }
    start.elapsed().as_nanos() as f64 / count as f64
}
