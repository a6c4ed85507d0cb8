//! Server-side stages: admission policies know the caller, and no call waits past its deadline.

use std::future::{Future, ready};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use quorate_core::Time;
use quorate_resilience::adaptive_concurrency::{AdaptiveLimiter, Aimd, AimdConfig};
use quorate_resilience::bulkhead::{Bulkhead, BulkheadConfig};
use quorate_resilience::clock::{Clock, ManualClock};
use quorate_resilience::error::RejectedBy;
use quorate_resilience::load_shed::{Dagor, DagorConfig};
use quorate_resilience::pipeline::CallErrorKind;
use quorate_resilience::rate_limit::{Admit, FairQueueConfig, KeyedLimiter, Quota, SharedThrottle};
use quorate_resilience::timeout::Deadline;
use quorate_resilience::{Caller, Pipeline, Priority, Stages};

fn poll<F: Future>(future: F) -> Poll<F::Output> {
    pin!(future).poll(&mut Context::from_waker(Waker::noop()))
}

/// Why this caller's call is rejected, if it is.
fn refusal(pipeline: &Pipeline<ManualClock>, caller: Caller) -> Option<RejectedBy> {
    let call = pipeline.call(|ctx| ready(Ok::<_, ()>(ctx.caller))).on_behalf_of(caller);
    match poll(call) {
        Poll::Ready(Ok(told)) => {
            assert_eq!(told, caller, "it is handed on");
            None
        }
        Poll::Ready(Err(error)) => match error.kind() {
            CallErrorKind::Rejected { rejected, .. } => Some(rejected.reason),
            other => panic!("{other:?}"),
        },
        Poll::Pending => panic!("nothing waits"),
    }
}

fn pipeline(stages: Stages) -> Pipeline<ManualClock> {
    Pipeline::new("test", ManualClock::at(Time::from_millis(1_000)), stages).expect("it makes sense")
}

#[test]
fn priorities_reach_the_adaptive_limit_of_a_pipeline() {
    let law = Aimd::new(AimdConfig { initial: 10, ..AimdConfig::default() }).expect("it is in range");
    let limiter = Arc::new(AdaptiveLimiter::new(law));
    let pipeline = pipeline(Stages::new().adaptive_limiter(limiter.clone()));
    let _held: Vec<_> = (0..6).map(|_| limiter.acquire(Time::ZERO).expect("there is room")).collect();
    let low = Caller::default().with_priority(Priority::Sheddable);
    assert_eq!(refusal(&pipeline, low), Some(RejectedBy::LowPriority));
    assert_eq!(refusal(&pipeline, Caller::default()), None);
}

#[test]
fn tenants_reach_the_keyed_limit_and_the_partitions_of_a_pipeline() {
    let quota = Quota::per_second(1, 1).expect("the quota is right");
    let keyed = Arc::new(KeyedLimiter::new(quota, 100, 3).expect("the number is in range"));
    let limited = pipeline(Stages::new().gate("tenants", keyed));
    let tenant = |tenant| Caller::default().of_tenant(tenant);
    assert_eq!(
        [1, 2, 1].map(|number| refusal(&limited, tenant(number))),
        [None, None, Some(RejectedBy::RateLimited)]
    );
    let config = BulkheadConfig { limit: 2, weights: vec![1, 1], ..BulkheadConfig::default() };
    let bulkhead = Arc::new(Bulkhead::new(config).expect("the configuration is right"));
    let parted = pipeline(Stages::new().bulkhead(bulkhead.clone()));
    let now = Time::from_millis(1_000);
    let mut held: Vec<_> = (0..2).map(|_| bulkhead.try_acquire_in(now, 0).expect("lent")).collect();
    assert_eq!(refusal(&parted, tenant(1)), Some(RejectedBy::BulkheadFull));
    held.pop();
    assert_eq!(refusal(&parted, tenant(0)), Some(RejectedBy::BulkheadFull), "the other is owed");
    assert_eq!(refusal(&parted, tenant(1)), None);
    drop(held);
    assert_eq!((bulkhead.in_use(), refusal(&parted, tenant(9))), (0, None), "beyond the last is the last");
}

#[test]
fn levels_reach_the_overload_control_of_a_pipeline() {
    let dagor = Dagor::new(DagorConfig { window_calls: 1_000, ..DagorConfig::default() }).expect("in range");
    for call in 0..1_000_u32 {
        let now = Time::from_millis(1);
        assert!(dagor.admit(now, Dagor::level(1, (call % 100) as u8)).is_ok());
        dagor.queued(now, Duration::from_millis(50));
    }
    let pipeline = pipeline(Stages::new().gate("dagor", Arc::new(dagor)));
    let level = |user| Caller::default().at_level(Dagor::level(1, user));
    assert_eq!(
        [level(0), level(99)].map(|caller| refusal(&pipeline, caller)),
        [None, Some(RejectedBy::LowPriority)]
    );
}

#[test]
fn an_operation_waits_for_a_bulkhead_up_to_the_deadline_of_its_context() {
    let bulkhead = Bulkhead::new(BulkheadConfig { limit: 1, ..BulkheadConfig::default() }).expect("in range");
    let clock = ManualClock::new();
    let stages = Stages::new().timeout(Duration::from_millis(50));
    let pipeline = Pipeline::new("test", clock.clone(), stages).expect("it makes sense");
    let _held = bulkhead.try_acquire(clock.now()).expect("there is room");
    let mut call = Box::pin(pipeline.call(|ctx| {
        let (bulkhead, clock) = (&bulkhead, &clock);
        async move { bulkhead.acquire(clock, 0, ctx.deadline).await.map(drop) }
    }));
    assert!(poll(call.as_mut()).is_pending());
    assert_eq!(bulkhead.queued(), 1);
    clock.advance(Duration::from_millis(50));
    assert!(matches!(poll(call.as_mut()), Poll::Ready(Err(_))));
    drop(call);
    assert_eq!(bulkhead.queued(), 0);
}

type Task = Option<Pin<Box<Admit<ManualClock>>>>;

/// Tasks that are polled only when woken, so that a missed wake-up hangs the test.
struct Tasks {
    clock: ManualClock,
    tasks: Vec<(Task, Arc<Flag>)>,
    /// Each finished task, its end time in milliseconds, and whether it was admitted.
    ended: Vec<(usize, u64, bool)>,
}

struct Flag(std::sync::atomic::AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, std::sync::atomic::Ordering::SeqCst);
    }
}

impl Tasks {
    fn new(clock: ManualClock) -> Self {
        Self { clock, tasks: Vec::new(), ended: Vec::new() }
    }

    fn spawn(&mut self, task: Admit<ManualClock>) {
        self.tasks.push((Some(Box::pin(task)), Arc::new(Flag(true.into()))));
        self.run();
    }

    fn run(&mut self) {
        let mut again = true;
        while std::mem::take(&mut again) {
            for (number, (task, flag)) in self.tasks.iter_mut().enumerate() {
                if !flag.0.swap(false, std::sync::atomic::Ordering::SeqCst) {
                    continue;
                }
                let Some(future) = task else { continue };
                again = true;
                let waker = Waker::from(flag.clone());
                if let Poll::Ready(result) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
                    self.ended.push((number, self.clock.now().as_nanos() / 1_000_000, result.is_ok()));
                    *task = None;
                }
            }
        }
    }

    fn advance(&mut self, millis: u64) {
        for _ in 0..millis {
            self.clock.advance(Duration::from_millis(1));
            self.run();
        }
    }
}

fn throttle(clock: &ManualClock, burst: u32) -> Arc<SharedThrottle<ManualClock>> {
    let quota = Quota::per_second(10, burst).expect("the quota is right");
    let throttle = SharedThrottle::new(clock.clone(), quota, FairQueueConfig::default());
    Arc::new(throttle.expect("the bounds are right"))
}

#[test]
fn tasks_are_admitted_at_the_rate_and_fairly_by_tenant() {
    let clock = ManualClock::new();
    let (throttle, mut tasks) = (throttle(&clock, 1), Tasks::new(clock.clone()));
    for tenant in [1, 1, 1, 2, 2] {
        tasks.spawn(throttle.admit(tenant, 1, Deadline::NEVER));
    }
    tasks.advance(1_000);
    let order = [(0, 0, true), (1, 100, true), (3, 200, true), (2, 300, true), (4, 400, true)];
    assert_eq!(tasks.ended, order, "the first went before anybody waited");
    assert!(throttle.is_empty());
    assert_eq!(clock.sleepers(), 0);
}

#[test]
fn no_task_waits_past_its_deadline_when_others_leave() {
    let clock = ManualClock::new();
    let (throttle, mut tasks) = (throttle(&clock, 1), Tasks::new(clock.clone()));
    let deadline = |millis| Deadline::at(Time::from_millis(millis));
    tasks.spawn(throttle.admit(1, 1, Deadline::NEVER));
    // The first waiter holds the timer for all, and leaves. So does the next.
    tasks.spawn(throttle.admit(1, 1, Deadline::NEVER));
    tasks.spawn(throttle.admit(1, 1, Deadline::NEVER));
    tasks.spawn(throttle.admit(1, 1, deadline(40)));
    tasks.spawn(throttle.admit(1, 1, deadline(150)));
    tasks.spawn(throttle.admit(1, 1, Deadline::NEVER));
    tasks.advance(10);
    tasks.tasks[1].0 = None;
    tasks.run();
    tasks.tasks[2].0 = None;
    tasks.run();
    tasks.advance(1_000);
    let mut ended = tasks.ended.clone();
    ended.sort_unstable();
    assert_eq!(ended, [(0, 0, true), (3, 40, false), (4, 100, true), (5, 200, true)]);
    let late = poll(throttle.admit(1, 1, deadline(5)));
    assert!(matches!(late, Poll::Ready(Err(why)) if why.reason == RejectedBy::TooLate));
}

#[test]
fn a_faster_quota_applies_to_waiting_tasks() {
    let clock = ManualClock::new();
    let (throttle, mut tasks) = (throttle(&clock, 1), Tasks::new(clock.clone()));
    (0..3).for_each(|_| tasks.spawn(throttle.admit(1, 1, Deadline::NEVER)));
    tasks.advance(10);
    throttle.change_quota(Quota::per_second(1_000, 1).expect("the quota is right"));
    tasks.run();
    tasks.advance(10);
    assert_eq!(tasks.ended.len(), 3, "{:?}", tasks.ended);
}

#[cfg(feature = "tokio")]
#[test]
fn under_tokio_bulkheads_and_throttles_keep_deadlines_by_themselves() {
    use quorate_resilience::TokioClock;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.expect("it builds").block_on(async {
        let clock = TokioClock::new();
        let config = BulkheadConfig { limit: 1, ..BulkheadConfig::default() };
        let bulkhead = Arc::new(Bulkhead::new(config).expect("in range"));
        let _held = bulkhead.try_acquire_owned(clock.now(), 0).expect("there is room");
        let began = clock.now();
        let deadline = Deadline::after(began, Duration::from_secs(3));
        let late = tokio::spawn(async move { bulkhead.acquire_owned(&clock, 0, deadline).await.map(drop) });
        let quota = Quota::new(1, Duration::from_secs(3_600), 1).expect("the quota is right");
        let throttle = SharedThrottle::new(clock, quota, FairQueueConfig::default()).expect("in range");
        let throttle = Arc::new(throttle);
        assert!(throttle.admit(1, 1, Deadline::NEVER).await.is_ok());
        let refused = throttle.admit(1, 1, Deadline::after(began, Duration::from_secs(2))).await;
        assert_eq!(refused.expect_err("it comes in an hour").reason, RejectedBy::TooLate);
        assert_eq!(clock.now().since(began).as_secs(), 2);
        let late = late.await.expect("it doesn't panic");
        assert_eq!(late.expect_err("nobody gave it back").reason, RejectedBy::TooLate);
        assert_eq!(clock.now().since(began).as_secs(), 3);
    });
}
