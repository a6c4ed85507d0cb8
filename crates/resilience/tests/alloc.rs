//! Successful calls do not allocate.

use std::future::{Future, ready};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use allocation_counter::measure;
use quorate_core::Time;
use quorate_resilience::adaptive_concurrency::{
    AdaptiveLimiter, Gradient, GradientConfig, MinRtt, MinRttConfig, Vegas, VegasConfig,
};
use quorate_resilience::bulkhead::{Bulkhead, BulkheadConfig};
use quorate_resilience::circuit_breaker::{BreakerConfig, Window};
use quorate_resilience::client_throttle::{Admission, AdmissionConfig};
use quorate_resilience::clock::{Clock, ManualClock, Timer};
use quorate_resilience::hedge::{HedgeConfig, HedgePolicy};
use quorate_resilience::load_shed::{Dagor, DagorConfig, LoadShedder, ShedQueue, ShedQueueConfig};
use quorate_resilience::rate_limit::{
    FairQueueConfig, KeyedLimiter, Quota, RateLimiter, SharedThrottle, SlidingCounter, SlidingLog,
};
use quorate_resilience::retry::{BudgetConfig, RetryConfig};
use quorate_resilience::{Breaker, Pipeline, Priority, Quantile, Rate, RetryBudget, RetryPolicy, Stages};

fn allocated(mut run: impl FnMut(u64)) -> u64 {
    run(0);
    measure(|| (1..1_000).for_each(&mut run)).count_total
}

fn keep<T>(value: T) {
    std::hint::black_box(value);
}

fn at(number: u64) -> Time {
    Time::from_nanos(1_000_000_000_000 + number * 1_000)
}

#[test]
fn no_policy_allocates() {
    let breaker =
        |window| Breaker::new(BreakerConfig { window, ..BreakerConfig::default() }).expect("it is right");
    let windows = [Window::Calls(100), Window::Time { span: Duration::from_secs(60), slices: 60 }];
    for breaker in windows.map(breaker) {
        assert_eq!(
            allocated(|number| breaker.acquire(at(number)).expect("it is closed").success(at(number))),
            0
        );
        assert_eq!(
            allocated(|number| keep(breaker.acquire(at(number)).map(|permit| permit.failure(at(number))))),
            0
        );
    }
    let quota = Quota::per_second(1_000, 10).expect("the quota is right");
    let (limiter, keyed) = (RateLimiter::new(quota), KeyedLimiter::new(quota, 100, 1).expect("in range"));
    assert_eq!(allocated(|number| keep(limiter.check(at(number)))), 0);
    assert_eq!(allocated(|number| keep(keyed.check(at(number), &(number % 200)))), 0);
    let budget = RetryBudget::new(BudgetConfig::default()).expect("the defaults are right");
    assert_eq!(allocated(|number| budget.deposit(at(number))), 0);
    assert_eq!(allocated(|number| keep(budget.withdraw(at(number)))), 0);
    let p95 = Quantile::new(Rate::percent(95), Duration::from_secs(1)).expect("in range");
    assert_eq!(allocated(|number| p95.record(at(number), Duration::from_micros(number))), 0);
}

#[test]
fn a_window_of_a_minute_takes_two_kilobytes_whatever_it_counts() {
    let mut made = None;
    let held = measure(|| made = Some(Breaker::new(BreakerConfig::default()))).bytes_current;
    assert!(held < 4_096, "{held} bytes");
    let breaker = made.expect("it was made just now").expect("the defaults are right");
    // A million calls per second, over three one-second slices.
    let count = allocated(|number| {
        for call in 0..3_000 {
            let now = at(number * 3_000 + call);
            breaker.acquire(now).expect("it is closed").success(now);
        }
    });
    assert_eq!((count, breaker.counts(at(3_000_000)).total), (0, 3_000_000));
}

#[test]
fn no_server_side_policy_allocates() {
    let second = Duration::from_secs(1);
    let counter = SlidingCounter::new(100, second).expect("in range");
    let log = SlidingLog::new(100, second).expect("in range");
    assert_eq!(allocated(|number| keep((counter.check(at(number)), log.check(at(number))))), 0);
    let bulkhead = |weights| Bulkhead::new(BulkheadConfig { limit: 1, weights, ..BulkheadConfig::default() });
    for bulkhead in [vec![], vec![1, 2]].map(|weights| bulkhead(weights).expect("in range")) {
        assert_eq!(allocated(|number| keep(bulkhead.try_acquire(at(number)).map(drop))), 0);
        let mut context = Context::from_waker(Waker::noop());
        let queued = allocated(|number| {
            let held = bulkhead.try_acquire(at(number)).expect("nobody has it");
            let mut entering = pin!(bulkhead.enter(at(number), 0, Time::MAX).expect("there is room"));
            assert!(entering.as_mut().poll(&mut context).is_pending());
            drop(held);
            assert!(entering.as_mut().poll(&mut context).is_ready());
        });
        assert_eq!(queued, 0, "not for those who wait either");
    }
    let laws = (Vegas::new(VegasConfig::default()), Gradient::new(GradientConfig::default()));
    let (vegas, gradient) = (laws.0.expect("in range"), laws.1.expect("in range"));
    let (vegas, gradient) = (AdaptiveLimiter::new(vegas), AdaptiveLimiter::new(gradient));
    let min_rtt = AdaptiveLimiter::new(MinRtt::new(MinRttConfig::default()).expect("in range"));
    assert_eq!(
        allocated(|number| {
            vegas.acquire(at(number)).expect("there is room").success(at(number + 1));
            gradient.acquire(at(number)).expect("there is room").success(at(number + 1));
            min_rtt.acquire(at(number)).expect("there is room").success(at(number + 1));
        }),
        0
    );
    let dagor = Dagor::new(DagorConfig { window_calls: 10, ..DagorConfig::default() }).expect("in range");
    let admission = Admission::new(AdmissionConfig::default()).expect("in range");
    assert_eq!(
        allocated(|number| {
            keep(dagor.admit(at(number), 1));
            dagor.queued(at(number), Duration::from_millis(1));
            keep(admission.admit(at(number)));
            admission.record(at(number), number % 3 == 0);
        }),
        0
    );
}

#[test]
fn queues_allocate_only_when_they_grow() {
    let mut shed = ShedQueue::new(ShedQueueConfig::default()).expect("in range");
    let mut turn = |number| {
        assert!(shed.push(at(number), number, Priority::Critical, Time::MAX).is_ok());
        keep(shed.pop(at(number)));
    };
    // Let the queues grow to their full length first.
    (0..100).for_each(&mut turn);
    let count = allocated(|number| turn(number + 100));
    assert_eq!(count, 0);
}

#[test]
fn no_pipeline_allocates_for_a_call_that_succeeds() {
    let budget = Arc::new(RetryBudget::new(BudgetConfig::default()).expect("the defaults are right"));
    let retry =
        RetryPolicy::new(RetryConfig::default()).expect("the defaults are right").with_budget(budget.clone());
    let hedge = HedgePolicy::new(HedgeConfig::default(), budget).expect("the defaults are right");
    let quota = Quota::per_second(1_000_000, 1_000_000).expect("the quota is right");
    let stages = Stages::new()
        .idempotent()
        .limiter(Arc::new(RateLimiter::new(quota)))
        .timeout(Duration::from_secs(9))
        .retry(retry)
        .hedge(Arc::new(hedge))
        .breaker(Arc::new(Breaker::new(BreakerConfig::default()).expect("the defaults are right")))
        .timeout(Duration::from_secs(5));
    let pipeline = Pipeline::new("test", ManualClock::at(at(0)), stages).expect("it makes sense");
    let count = allocated(|_| {
        let call = pin!(pipeline.call(|_| ready(Ok::<_, ()>(1))));
        assert_eq!(call.poll(&mut Context::from_waker(Waker::noop())), Poll::Ready(Ok(1)));
    });
    assert_eq!(count, 0);
    assert_eq!(allocated(|_| assert_eq!(pipeline.call_blocking(|_| Ok::<_, ()>(1), |_| {}), Ok(1))), 0);
}

/// Counts how often it is woken.
#[derive(Default)]
struct Woken(AtomicU32);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

/// A manually set clock that wakes no task.
#[derive(Clone)]
struct Told(Arc<AtomicU32>);

impl Clock for Told {
    fn now(&self) -> Time {
        at(u64::from(self.0.load(Ordering::Relaxed)) * 1_000)
    }
}

impl Timer for Told {
    type Sleep = std::future::Pending<()>;

    fn sleep(&self, _: Duration) -> Self::Sleep {
        std::future::pending()
    }
}

#[test]
fn a_queued_call_does_not_allocate() {
    let clock = Told(Arc::default());
    let line = Arc::new(LoadShedder::new(1, ShedQueueConfig::default()).expect("in range"));
    let quota = Quota::per_second(1_000, 1).expect("the quota is right");
    let throttle = SharedThrottle::new(clock.clone(), quota, FairQueueConfig::default()).expect("in range");
    let woken = Arc::new(Woken::default());
    let waker = Waker::from(woken.clone());
    for stages in [Stages::new().shedding(line), Stages::new().throttle(Arc::new(throttle))] {
        let pipeline = Pipeline::new("test", clock.clone(), stages).expect("it makes sense");
        let mut turn = |_| {
            let mut context = Context::from_waker(&waker);
            let mut first = pin!(pipeline.call(|_| Twice(false)));
            let mut second = pin!(pipeline.call(|_| ready(Ok::<_, ()>(1))));
            let mut third = pin!(pipeline.call(|_| ready(Ok::<_, ()>(1))));
            let mut fourth = pin!(pipeline.call(|_| ready(Ok::<_, ()>(1))));
            assert!(first.as_mut().poll(&mut context).is_pending());
            for _ in 0..2 {
                assert!(second.as_mut().poll(&mut context).is_pending());
                assert!(third.as_mut().poll(&mut context).is_pending());
                assert!(fourth.as_mut().poll(&mut context).is_pending());
            }
            assert!(first.as_mut().poll(&mut context).is_ready());
            clock.0.fetch_add(1, Ordering::Relaxed);
            assert!(second.as_mut().poll(&mut context).is_ready());
            clock.0.fetch_add(1, Ordering::Relaxed);
            assert!(third.as_mut().poll(&mut context).is_ready());
            clock.0.fetch_add(1, Ordering::Relaxed);
            assert!(fourth.as_mut().poll(&mut context).is_ready());
            clock.0.fetch_add(1, Ordering::Relaxed);
        };
        (0..10).for_each(&mut turn);
        let before = woken.0.load(Ordering::Relaxed);
        assert_eq!(allocated(turn), 0);
        assert!(woken.0.load(Ordering::Relaxed) > before + 1_000);
    }
}

/// Is ready when it is polled for the second time.
struct Twice(bool);

impl Future for Twice {
    type Output = Result<u32, ()>;

    fn poll(mut self: std::pin::Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Self::Output> {
        if std::mem::replace(&mut self.0, true) { Poll::Ready(Ok(1)) } else { Poll::Pending }
    }
}

/// Doubles a number, at once.
#[cfg(feature = "tower")]
#[derive(Clone)]
struct Double;

#[cfg(feature = "tower")]
impl tower_service::Service<u32> for Double {
    type Response = u32;
    type Error = ();
    type Future = std::future::Ready<Result<u32, ()>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), ()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, number: u32) -> Self::Future {
        ready(Ok(2 * number))
    }
}

#[cfg(feature = "tower")]
#[test]
fn no_service_allocates_for_a_call_that_succeeds() {
    use quorate_resilience::middleware::PipelineLayer;
    use tower_layer::Layer;
    use tower_service::Service;

    let budget = Arc::new(RetryBudget::new(BudgetConfig::default()).expect("the defaults are right"));
    let retry = RetryPolicy::new(RetryConfig::default()).expect("the defaults are right").with_budget(budget);
    let stages = Stages::new()
        .timeout(Duration::from_secs(9))
        .retry(retry)
        .breaker(Arc::new(Breaker::new(BreakerConfig::default()).expect("the defaults are right")))
        .timeout(Duration::from_secs(5));
    let pipeline = Arc::new(Pipeline::new("test", ManualClock::at(at(0)), stages).expect("it makes sense"));
    let mut service = PipelineLayer::new(pipeline.clone()).layer(Double);
    let count = allocated(|_| {
        assert!(service.poll_ready(&mut Context::from_waker(Waker::noop())).is_ready());
        let answer = pin!(service.call(2));
        assert_eq!(answer.poll(&mut Context::from_waker(Waker::noop())), Poll::Ready(Ok(4)));
    });
    assert_eq!(count, 0);
}

#[cfg(feature = "tokio")]
#[test]
fn a_pending_call_under_a_timeout_does_not_allocate() {
    use quorate_resilience::TokioClock;

    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().build().expect("it can be made");
    let _inside = runtime.enter();
    let stages = Stages::new()
        .breaker(Arc::new(Breaker::new(BreakerConfig::default()).expect("the defaults are right")))
        .timeout(Duration::from_secs(5));
    let pipeline = Pipeline::new("test", TokioClock::new(), stages).expect("it makes sense");
    let count = allocated(|_| {
        let mut call = pin!(pipeline.call(|_| Twice(false)));
        assert!(call.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        assert_eq!(call.poll(&mut Context::from_waker(Waker::noop())), Poll::Ready(Ok(1)));
    });
    assert_eq!(count, 0);
}
