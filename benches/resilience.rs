//! The CPU cost of a successful call under each resilience policy, versus other crates.
//!
//! Each peer reads the clock that it has by default. The `default-clock` rows call `check_now`, which needs
//! no feature. The other rows name the clock that they pass in.

use std::convert::Infallible;
use std::future::{Ready, ready};
use std::hint::black_box;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use std::time::Duration;

use futures::FutureExt;
use quorate_benches::{cpu_nanos, measure, medians, on_threads, selected, versus};
use quorate_core::Time;
use quorate_resilience::adaptive_concurrency::{AdaptiveLimiter, Aimd, AimdConfig, Vegas, VegasConfig};
use quorate_resilience::bulkhead::{Bulkhead, BulkheadConfig};
use quorate_resilience::circuit_breaker::{BreakerConfig, Window};
use quorate_resilience::clock::{Clock, QuantaClock, SystemClock};
use quorate_resilience::middleware::PipelineLayer;
use quorate_resilience::rate_limit::{KeyedLimiter, Quota, RateLimiter};
use quorate_resilience::retry::{BudgetConfig, RetryConfig};
use quorate_resilience::{Breaker, Pipeline, RetryBudget, RetryPolicy, Stages, TokioClock};
use tower::{Layer, Service, ServiceBuilder};

const OPS: u64 = 100_000;
const TURNS: usize = 9;

fn main() {
    for (name, run) in [
        ("breaker", breakers as fn()),
        ("window", windows),
        ("limiter", limiters),
        ("default-clock", default_clocks),
        ("permits", permits),
        ("pipeline", pipelines),
    ] {
        if selected(name) {
            run();
        }
    }
}

/// CPU nanoseconds per call of `run`, with `threads` threads calling it at once.
fn timed(threads: usize, run: &(impl Fn(u64) + Sync)) -> f64 {
    on_threads(threads, || {
        // Tower's timeouts set a timer for each call.
        let _inside = runtime().enter();
        cpu_nanos(OPS, run)
    })
}

fn runtime() -> &'static tokio::runtime::Runtime {
    static RUNTIME: OnceLock<tokio::runtime::Runtime> = OnceLock::new();
    RUNTIME.get_or_init(|| {
        tokio::runtime::Builder::new_current_thread().enable_time().build().expect("a runtime can be made")
    })
}

/// Uses a value, as far as the compiler knows.
fn keep<T>(value: T) {
    black_box(value);
}

fn compare(
    name: &str,
    threads: usize,
    peer_name: &str,
    ours: impl Fn(u64) + Sync,
    peer: impl Fn(u64) + Sync,
) {
    let [ours, peer] = medians(TURNS, [&mut || timed(threads, &ours), &mut || timed(threads, &peer)]);
    let suffix = if threads == 1 { String::new() } else { format!("/threads={threads}") };
    versus(&format!("resilience/{name}{suffix}"), ours, peer, peer_name, "ns_cpu/op");
}

fn given(number: u64) -> Time {
    Time::from_nanos(1_000_000_000_000 + number * 100)
}

fn breaker(window: Window) -> Breaker {
    let config = BreakerConfig { window, minimum_calls: 100, ..BreakerConfig::default() };
    Breaker::new(config).expect("the configuration is right")
}

const CALLS: Window = Window::Calls(100);
const SECONDS: Window = Window::Time { span: Duration::from_secs(60), slices: 60 };
const GOVERNOR: &str = "governor-0.10.4";
const RECLOSER: &str = "recloser-1.4.0";
const FAILSAFE: &str = "failsafe-1.3.0";
const TOWER_RESILIENCE: &str = "tower-resilience-circuitbreaker-0.14.0";

fn breakers() {
    let (calls, seconds) = (breaker(CALLS), breaker(SECONDS));
    let quanta = QuantaClock::new();
    let pass = |breaker: &Breaker, now: Time| {
        if let Ok(permit) = breaker.acquire(now) {
            permit.success(now);
        }
    };
    // One call in a hundred fails, so that the window is written.
    let mixed = |breaker: &Breaker, number: u64| {
        if let Ok(permit) = breaker.acquire(given(number)) {
            if number % 100 == 0 { permit.failure(given(number)) } else { permit.success(given(number)) }
        }
    };
    let recloser = recloser::Recloser::custom().closed_len(100).build();
    let reclosed = |_: u64| keep(recloser.call(|| Ok::<_, ()>(())));
    let reclosed_mixed =
        |number: u64| keep(recloser.call(|| if number % 100 == 0 { Err(()) } else { Ok(()) }));
    let failsafe_consecutive = failsafe::Config::new().build();
    let failsafe = |_: u64| {
        use failsafe::CircuitBreaker;
        keep(failsafe_consecutive.call(|| Ok::<_, ()>(())));
    };
    let policy = failsafe::failure_policy::success_rate_over_time_window(
        0.5,
        100,
        Duration::from_secs(60),
        failsafe::backoff::constant(Duration::from_secs(5)),
    );
    let failsafe_window = failsafe::Config::new().failure_policy(policy).build();
    let failsafe_window = |_: u64| {
        use failsafe::CircuitBreaker;
        keep(failsafe_window.call(|| Ok::<_, ()>(())));
    };
    let counter = AtomicU64::new(0);
    let add = |_: u64| keep(counter.fetch_add(1, Ordering::Relaxed));
    let layer = tower_resilience_circuitbreaker::CircuitBreakerLayer::builder()
        .sliding_window_size(100)
        .minimum_number_of_calls(100)
        .build()
        .expect("the configuration is right");
    let tower = layer.layer_fn(Nop);
    let tower = |_: u64| keep(once(tower.clone()));

    for threads in [1, 2] {
        let run = |number| pass(&calls, given(number));
        compare("breaker/calls/now-given", threads, RECLOSER, run, reclosed);
        compare("breaker/calls/mixed/now-given", threads, RECLOSER, |n| mixed(&calls, n), reclosed_mixed);
        compare("breaker/calls/now-given", threads, FAILSAFE, run, failsafe);
        compare("breaker/calls/now-given", threads, TOWER_RESILIENCE, run, tower);
        compare("breaker/calls/now-given", threads, "fetch_add", run, add);
        let run = |number| pass(&seconds, given(number));
        compare("breaker/seconds/now-given", threads, RECLOSER, run, reclosed);
        compare("breaker/seconds/now-given", threads, FAILSAFE, run, failsafe_window);
        compare("breaker/seconds/now-given", threads, "fetch_add", run, add);
        let run = |_| keep(calls.call(&quanta, || Ok::<_, ()>(())));
        compare("breaker/calls/quanta-clock", threads, RECLOSER, run, reclosed);
        compare("breaker/calls/quanta-clock", threads, FAILSAFE, run, failsafe);
        compare("breaker/calls/quanta-clock", threads, TOWER_RESILIENCE, run, tower);
        let run = |_| pass(&seconds, quanta.now());
        compare("breaker/seconds/quanta-clock", threads, FAILSAFE, run, failsafe_window);
        compare_with_clock("breaker/calls/system-clock", threads, |_| pass(&calls, SystemClock.now()));
        compare_with_clock("breaker/seconds/system-clock", threads, |_| pass(&seconds, SystemClock.now()));
    }
}

fn compare_with_clock(name: &str, threads: usize, run: impl Fn(u64) + Sync) {
    compare(name, threads, "system-clock-alone", run, |_| keep(SystemClock.now()));
}

/// A window of a minute that always has so many records in it: what a call costs, and what is held. Where
/// they are few, nearly every call is the first of its slice.
fn windows() {
    for records in [100_u64, 10_000, 60_000] {
        let mut made = None;
        let held = allocation_counter::measure(|| made = Some(breaker(SECONDS))).bytes_current;
        let breaker = made.expect("it was made just now");
        let step = 60_000_000_000 / records;
        let mut now = 1_000_000_000_000_u64;
        let mut call = |number: u64, step: u64| {
            now += step;
            let at = Time::from_nanos(now);
            if let Ok(permit) = breaker.acquire(at) {
                if number % 10 == 0 { permit.failure(at) } else { permit.success(at) }
            }
        };
        (0..records).for_each(|number| call(number, step));
        let [cpu] = medians(TURNS, [&mut || cpu_nanos(OPS, |number| call(number, step))]);
        measure(&format!("resilience/window/records={records}"), cpu, "ns_cpu/op");
        measure(&format!("resilience/window/records={records}/memory"), held as f64, "bytes");
    }
    // Every call is bad, so every one adds the window up.
    for slices in [60, 1_024] {
        let breaker = breaker(Window::Time { span: Duration::from_secs(60), slices });
        breaker.metrics_only(given(0));
        let bad = |number: u64| {
            if let Ok(permit) = breaker.acquire(given(number)) {
                permit.failure(given(number));
            }
        };
        let [cpu] = medians(TURNS, [&mut || timed(1, &bad)]);
        measure(&format!("resilience/window/bad-call/slices={slices}"), cpu, "ns_cpu/op");
    }
}

fn limiters() {
    use governor::clock::QuantaClock as GovernorClock;
    use governor::{Quota as GovernorQuota, RateLimiter as Governor};
    let many = std::num::NonZeroU32::new(4_000_000_000).expect("it isn't zero");
    let governor_quota = GovernorQuota::per_second(many);
    let governor = Governor::direct_with_clock(governor_quota, GovernorClock::default());
    let governed = |_: u64| keep(governor.check());
    let keyed_governor = Governor::<u64, _, _>::dashmap_with_clock(governor_quota, GovernorClock::default());
    let quota = Quota::per_second(4_000_000_000, 4_000_000_000).expect("the quota is right");
    let limiter = RateLimiter::new(quota);
    let keyed = KeyedLimiter::new(quota, 10_000, 7).expect("the number is in range");
    let quanta = QuantaClock::new();
    let hot = |_: u64| keep(keyed_governor.check_key(&7));
    let cold = |number: u64| keep(keyed_governor.check_key(&(number * 7_919 % 10_000)));
    for threads in [1, 2] {
        let run = |number| keep(limiter.check(given(number)));
        compare("limiter/now-given", threads, GOVERNOR, run, governed);
        compare("limiter/quanta-clock", threads, GOVERNOR, |_| keep(limiter.check(quanta.now())), governed);
        let run = |number| keep(keyed.check(given(number), &7_u64));
        compare("keyed/hot/now-given", threads, GOVERNOR, run, hot);
        let run = |_| keep(keyed.check(quanta.now(), &7_u64));
        compare("keyed/hot/quanta-clock", threads, GOVERNOR, run, hot);
        let run = |number| keep(keyed.check(given(number), &(number * 7_919 % 10_000)));
        compare("keyed/10000/now-given", threads, GOVERNOR, run, cold);
        let run = |number: u64| keep(keyed.check(quanta.now(), &(number * 7_919 % 10_000)));
        compare("keyed/10000/quanta-clock", threads, GOVERNOR, run, cold);
    }
}

/// Both crates' rate limiters with their default features.
fn default_clocks() {
    use std::num::NonZeroU32;

    use governor::{Quota as GovernorQuota, RateLimiter as Governor};

    const MANY: u32 = 4_000_000_000;
    let quotas = |rate: u32, burst: u32| {
        let positive = |number| NonZeroU32::new(number).expect("it isn't zero");
        let theirs = GovernorQuota::per_second(positive(rate)).allow_burst(positive(burst));
        (Quota::per_second(rate, burst).expect("the quota is right"), theirs)
    };
    // Governor keeps whole nanoseconds for each permit, so this is its highest rate.
    let admitting = quotas(1_000_000_000, MANY);
    for threads in [1, 2] {
        for (name, (ours, theirs)) in [
            ("admitted", admitting),
            ("rejected", quotas(1_000, 100)),
            ("rejected/burst=1", quotas(1_000, 1)),
        ] {
            let limiter = RateLimiter::new(ours);
            let governor = Governor::direct(theirs);
            let name = format!("limiter/default-clock/{name}");
            compare(&name, threads, GOVERNOR, |_| keep(limiter.check_now()), |_| keep(governor.check()));
        }

        let limiter = RateLimiter::new(admitting.0);
        let governor = Governor::direct(admitting.1);
        let run = |_| keep(limiter.check(SystemClock.now()));
        compare("limiter/system-clock", threads, GOVERNOR, run, |_| keep(governor.check()));

        let keyed = KeyedLimiter::new(admitting.0, 10_000, 7).expect("the number is in range");
        let governor = Governor::keyed(admitting.1);
        let key = |number: u64| number * 7_919 % 10_000;
        let run = |number| keep(keyed.check_now(&key(number)));
        compare("keyed/10000/default-clock", threads, GOVERNOR, run, |number| {
            keep(governor.check_key(&key(number)))
        });
    }
}

fn permits() {
    use congestion_limiter::limiter::{DefaultLimiter, Limiter, Outcome};
    const CONGESTION: &str = "congestion-limiter-0.1.0";
    let quanta = QuantaClock::new();
    let bulkhead =
        Bulkhead::new(BulkheadConfig { limit: 100, ..BulkheadConfig::default() }).expect("in range");
    let semaphore = tokio::sync::Semaphore::new(100);
    let aimd = AdaptiveLimiter::new(Aimd::new(AimdConfig::default()).expect("the defaults are right"));
    let vegas = AdaptiveLimiter::new(Vegas::new(VegasConfig::default()).expect("the defaults are right"));
    let peer_aimd = DefaultLimiter::new(congestion_limiter::limits::Aimd::new_with_initial_limit(20));
    let peer_vegas = DefaultLimiter::new(congestion_limiter::limits::Vegas::new_with_initial_limit(20));
    async fn peer(limiter: &impl Limiter) {
        if let Some(token) = limiter.try_acquire().await {
            limiter.release(token, Some(Outcome::Success)).await;
        }
    }
    for threads in [1, 2] {
        let run = |number| keep(bulkhead.try_acquire(given(number)));
        let acquired = |_| keep(semaphore.try_acquire());
        compare("bulkhead/now-given", threads, "tokio-1-semaphore", run, acquired);
        let took = Duration::from_millis(1);
        let run = |number| {
            if let Ok(permit) = aimd.acquire(given(number)) {
                permit.success(given(number) + took);
            }
        };
        compare("adaptive/aimd/now-given", threads, CONGESTION, run, |_| {
            peer(&peer_aimd).now_or_never();
        });
        let run = |number| {
            if let Ok(permit) = vegas.acquire(given(number)) {
                permit.success(given(number) + took);
            }
        };
        compare("adaptive/vegas/now-given", threads, CONGESTION, run, |_| {
            peer(&peer_vegas).now_or_never();
        });
        let run = |_| {
            if let Ok(permit) = aimd.acquire(quanta.now()) {
                permit.success(quanta.now());
            }
        };
        compare("adaptive/aimd/quanta-clock", threads, CONGESTION, run, |_| {
            peer(&peer_aimd).now_or_never();
        });
        compare_with_clock("adaptive/aimd/system-clock-twice", threads, |_| {
            if let Ok(permit) = aimd.acquire(SystemClock.now()) {
                permit.success(SystemClock.now());
            }
        });
    }
}

#[derive(Clone)]
struct Nop;

impl Service<()> for Nop {
    type Response = ();
    type Error = Infallible;
    type Future = Ready<Result<(), Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, (): ()) -> Self::Future {
        ready(Ok(()))
    }
}

/// Makes one service ready, and calls it.
fn once<S: Service<()>>(mut service: S) -> bool {
    let ready = std::future::poll_fn(|cx| service.poll_ready(cx)).now_or_never();
    matches!(ready, Some(Ok(()))) && matches!(service.call(()).now_or_never(), Some(Ok(_)))
}

/// Tries again what fails, as far as the budget covers it.
#[derive(Clone)]
struct WithBudget(Arc<tower::retry::budget::TpsBudget>);

impl<E> tower::retry::Policy<(), (), E> for WithBudget {
    type Future = Ready<()>;

    fn retry(&mut self, (): &mut (), result: &mut Result<(), E>) -> Option<Ready<()>> {
        use tower::retry::budget::Budget;
        match result {
            Ok(()) => {
                self.0.deposit();
                None
            }
            Err(_) => self.0.withdraw().then(|| ready(())),
        }
    }

    fn clone_request(&mut self, (): &()) -> Option<()> {
        Some(())
    }
}

fn pipelines() {
    const TOWER: &str = "tower-0.5.3";
    let budget = Arc::new(RetryBudget::new(BudgetConfig::default()).expect("the defaults are right"));
    let retry = RetryPolicy::new(RetryConfig::default()).expect("the defaults are right").with_budget(budget);
    let quota = Quota::per_second(4_000_000_000, 4_000_000_000).expect("the quota is right");
    let config = BulkheadConfig { limit: 1_000, ..BulkheadConfig::default() };
    let stages = || {
        Stages::new()
            .limiter(Arc::new(RateLimiter::new(quota)))
            .timeout(Duration::from_secs(2))
            .retry(retry.clone())
            .breaker(Arc::new(breaker(CALLS)))
            .bulkhead(Arc::new(Bulkhead::new(config.clone()).expect("the configuration is right")))
            .timeout(Duration::from_secs(1))
    };
    let ours = Pipeline::new("bench", TokioClock::new(), stages()).expect("it makes sense");
    let blocking = Pipeline::new("bench", SystemClock, stages()).expect("it makes sense");
    let run = |_: u64| keep(ours.call(|_| ready(Ok::<_, Infallible>(()))).now_or_never());
    let layer = PipelineLayer::new(Arc::new(
        Pipeline::new("bench", TokioClock::new(), stages()).expect("it makes sense"),
    ));
    let service = layer.layer(Nop);
    let run_service = |_: u64| keep(once(service.clone()));
    let run_blocking = |_: u64| keep(blocking.call_blocking(|_| Ok::<_, Infallible>(()), |_| {}));

    // A tower stack isn't shared but cloned, and its rate limit can't be: so each call clones the stack below
    // that, and the rate limit is left out of it.
    let tps = tower::retry::budget::TpsBudget::new(Duration::from_secs(10), 10, 0.2);
    let circuit = tower_resilience_circuitbreaker::CircuitBreakerLayer::builder()
        .sliding_window_size(100)
        .minimum_number_of_calls(100)
        .build()
        .expect("the configuration is right");
    let bare = ServiceBuilder::new()
        .timeout(Duration::from_secs(2))
        .retry(WithBudget(Arc::new(tps)))
        .concurrency_limit(1_000)
        .timeout(Duration::from_secs(1))
        .service(Nop);
    let stack = |_: u64| keep(once(bare.clone()));
    let whole = ServiceBuilder::new()
        .timeout(Duration::from_secs(2))
        .retry(WithBudget(Arc::new(tower::retry::budget::TpsBudget::new(Duration::from_secs(10), 10, 0.2))))
        .concurrency_limit(1_000)
        .timeout(Duration::from_secs(1))
        .service(circuit.layer_fn(Nop));
    let circuit_stack = |_: u64| keep(once(whole.clone()));
    for threads in [1, 2] {
        let peer = "tower-0.5.3+tower-resilience-0.14.0";
        compare("pipeline", threads, peer, run, circuit_stack);
        compare("pipeline/blocking", threads, peer, run_blocking, circuit_stack);
        compare("pipeline/service", threads, peer, run_service, circuit_stack);
        compare("pipeline/no-breaker-there", threads, TOWER, run, stack);
    }
    // With others under way, as there always are in a server.
    let hung = || ours.call(|_| std::future::pending::<Result<(), Infallible>>());
    let mut others: Vec<_> = (0..100).map(|_| Box::pin(hung())).collect();
    {
        let _inside = runtime().enter();
        others.iter_mut().for_each(|call| keep(call.now_or_never()));
    }
    compare("pipeline/100-under-way", 1, "tower-0.5.3+tower-resilience-0.14.0", run, circuit_stack);
    drop(others);
    let count = allocation_counter::measure(|| (0..OPS).for_each(run)).count_total;
    measure("resilience/pipeline/allocations", count as f64, "allocations");
}
