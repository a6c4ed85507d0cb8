//! Stages with wait queues: their order, their deadlines, and cleanup when a waiter leaves.

use std::future::{pending, ready};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use crate::fixture::{SECOND, budget, clock, millis, not_done, pipeline, poll, retries, run, taking};
use quorate_core::Outcome;
use quorate_resilience::bulkhead::{Bulkhead, BulkheadConfig};
use quorate_resilience::circuit_breaker::BreakerConfig;
use quorate_resilience::client_throttle::CubicLimiter;
use quorate_resilience::clock::{Clock, ManualClock};
use quorate_resilience::error::RejectedBy;
use quorate_resilience::hedge::{HedgeConfig, HedgePolicy};
use quorate_resilience::load_shed::{LoadShedder, ShedQueueConfig};
use quorate_resilience::pipeline::StageError;
use quorate_resilience::rate_limit::{FairQueueConfig, PacedLimiter, Quota, RateLimiter, SharedThrottle};
use quorate_resilience::timeout::Deadline;
use quorate_resilience::{Breaker, Caller, Failure, Pipeline, Priority, Stages, Verdict};

fn bulkhead(limit: u32, queue: usize) -> Arc<Bulkhead> {
    let config = BulkheadConfig { limit, queue, ..BulkheadConfig::default() };
    Arc::new(Bulkhead::new(config).expect("the configuration is right"))
}

fn throttle(clock: &ManualClock) -> Arc<SharedThrottle<ManualClock>> {
    let quota = Quota::per_second(10, 1).expect("the quota is right");
    let bounds = FairQueueConfig { entries_per_tenant: 3, ..FairQueueConfig::default() };
    Arc::new(SharedThrottle::new(clock.clone(), quota, bounds).expect("the bounds are right"))
}

fn shed_line(at_once: u32) -> Arc<LoadShedder> {
    let config = ShedQueueConfig { capacity: 3, ..ShedQueueConfig::default() };
    Arc::new(LoadShedder::new(at_once, config).expect("the configuration is right"))
}

/// Calls that are polled only when woken, so that a missed wake-up hangs the test.
struct Tasks<'a> {
    clock: ManualClock,
    tasks: Vec<(Option<Task<'a>>, Arc<Flag>)>,
    /// Each finished call, its end time in milliseconds, and its result.
    ended: Vec<(usize, u64, Option<RejectedBy>)>,
}

type Task<'a> = Pin<Box<dyn Future<Output = Option<RejectedBy>> + 'a>>;

struct Flag(AtomicBool);

impl Wake for Flag {
    fn wake(self: Arc<Self>) {
        self.0.store(true, Ordering::SeqCst);
    }
}

impl<'a> Tasks<'a> {
    fn new(clock: &ManualClock) -> Self {
        Self { clock: clock.clone(), tasks: Vec::new(), ended: Vec::new() }
    }

    /// A call of a caller that takes so many milliseconds once it runs.
    fn spawn(&mut self, policy: &'a Pipeline<ManualClock>, caller: Caller, takes: u64, deadline: Deadline) {
        let clock = self.clock.clone();
        let call = policy.call(move |_| taking(&clock, millis(takes))).on_behalf_of(caller).until(deadline);
        let task = async move {
            call.await.err().map(|error| error.rejected().expect("nothing else goes wrong").reason)
        };
        self.tasks.push((Some(Box::pin(task)), Arc::new(Flag(true.into()))));
        self.run();
    }

    fn run(&mut self) {
        let mut again = true;
        while std::mem::take(&mut again) {
            for (number, (task, flag)) in self.tasks.iter_mut().enumerate() {
                if !flag.0.swap(false, Ordering::SeqCst) {
                    continue;
                }
                let Some(future) = task else { continue };
                again = true;
                let waker = Waker::from(flag.clone());
                if let Poll::Ready(refused) = future.as_mut().poll(&mut Context::from_waker(&waker)) {
                    let now = self.clock.now().as_nanos() / 1_000_000 - 1_000_000;
                    self.ended.push((number, now, refused));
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

fn tenant(tenant: u64) -> Caller {
    Caller::default().of_tenant(tenant)
}

#[test]
fn calls_wait_for_a_bulkhead_in_turn_and_not_past_their_deadline() {
    let clock = clock();
    let bulkhead = bulkhead(1, 3);
    let policy = pipeline(&clock, Stages::new().timeout(9 * SECOND).queued_bulkhead(bulkhead.clone()));
    let mut tasks = Tasks::new(&clock);
    let soon = Deadline::after(clock.now(), millis(15));
    for deadline in [Deadline::NEVER, Deadline::NEVER, soon, Deadline::NEVER, Deadline::NEVER] {
        tasks.spawn(&policy, tenant(0), 10, deadline);
    }
    assert_eq!((bulkhead.in_use(), bulkhead.queued()), (1, 3), "the last found the queue full");
    tasks.advance(100);
    let full = Some(RejectedBy::QueueFull);
    let late = Some(RejectedBy::TooLate);
    assert_eq!(tasks.ended, [(4, 0, full), (0, 10, None), (2, 15, late), (1, 20, None), (3, 30, None)]);
    assert_eq!((bulkhead.in_use(), bulkhead.queued(), clock.sleepers()), (0, 0, 0));
}

#[test]
fn a_call_waits_for_a_reserved_permit_only_until_the_reservation_ends() {
    let clock = clock();
    let config = BulkheadConfig { limit: 2, weights: vec![1, 1], ..BulkheadConfig::default() };
    let bulkhead = Arc::new(Bulkhead::new(config).expect("the configuration is right"));
    let policy = pipeline(&clock, Stages::new().queued_bulkhead(bulkhead.clone()));
    let mut held: Vec<_> = (0..2).map(|_| bulkhead.try_acquire_in(clock.now(), 0).expect("lent")).collect();
    assert!(bulkhead.try_acquire_in(clock.now(), 1).is_err(), "it is owed for a second");
    held.pop();
    let mut tasks = Tasks::new(&clock);
    tasks.spawn(&policy, tenant(0), 0, Deadline::NEVER);
    tasks.advance(2_000);
    assert_eq!(tasks.ended, [(0, 1_000, None)]);
}

#[test]
fn calls_wait_for_a_throttle_fairly_by_tenant() {
    let clock = clock();
    let policy = pipeline(&clock, Stages::new().timeout(9 * SECOND).throttle(throttle(&clock)));
    let mut tasks = Tasks::new(&clock);
    let soon = Deadline::after(clock.now(), millis(250));
    for (of, deadline) in [(1, Deadline::NEVER), (1, Deadline::NEVER), (1, soon), (2, Deadline::NEVER)] {
        tasks.spawn(&policy, tenant(of), 0, deadline);
    }
    tasks.advance(1_000);
    let late = Some(RejectedBy::TooLate);
    assert_eq!(tasks.ended, [(0, 0, None), (1, 100, None), (3, 200, None), (2, 250, late)]);
    assert_eq!(clock.sleepers(), 0);
}

#[test]
fn an_unpolled_call_blocks_no_other_at_a_throttle() {
    let clock = clock();
    let throttle = throttle(&clock);
    let policy = pipeline(&clock, Stages::new().throttle(throttle.clone()));
    assert!(run(&clock, policy.call(|_| ready(Ok::<_, ()>(())))).is_ok());
    // The call joins the queue and is then no longer polled.
    let mut tasks = Tasks::new(&clock);
    tasks.spawn(&policy, tenant(1), 0, Deadline::NEVER);
    let mut idle = pin!(policy.call(|_| ready(Ok::<_, ()>(()))).on_behalf_of(tenant(2)));
    assert!(poll(idle.as_mut()).is_pending());
    tasks.spawn(&policy, tenant(3), 0, Deadline::NEVER);
    tasks.advance(1_000);
    assert_eq!(tasks.ended, [(0, 100, None)], "the next turn is the idle one's, who was to wake the others");
    tasks.advance(200);
    assert_eq!(tasks.ended[1..], [(1, 1_100, None)], "they look by themselves after a second");
}

#[test]
fn calls_wait_in_a_queue_that_sheds_by_priority_and_deadline() {
    let clock = clock();
    let line = shed_line(1);
    let policy = pipeline(&clock, Stages::new().timeout(9 * SECOND).shedding(line.clone()));
    let mut tasks = Tasks::new(&clock);
    let of = |priority| Caller::default().with_priority(priority);
    let (low, high) = (of(Priority::Sheddable), of(Priority::Critical));
    tasks.spawn(&policy, high, 10, Deadline::NEVER);
    tasks.spawn(&policy, low, 10, Deadline::NEVER);
    tasks.spawn(&policy, low, 10, Deadline::NEVER);
    tasks.spawn(&policy, high, 10, Deadline::after(clock.now(), millis(5)));
    assert_eq!((line.running(), line.queued()), (1, 3));
    tasks.spawn(&policy, high, 10, Deadline::NEVER);
    assert_eq!(tasks.ended, [(1, 0, Some(RejectedBy::LowPriority))], "the oldest of the lowest gives way");
    tasks.advance(100);
    let late = Some(RejectedBy::TooLate);
    assert_eq!(tasks.ended[1..], [(3, 5, late), (0, 10, None), (4, 20, None), (2, 30, None)]);
    assert_eq!((line.running(), line.queued(), clock.sleepers()), (0, 0, 0));
}

#[test]
fn a_queue_learns_how_long_calls_take_and_begins_none_that_cannot_end() {
    let clock = clock();
    let line = shed_line(1);
    let policy = pipeline(&clock, Stages::new().shedding(line.clone()));
    for _ in 0..30 {
        assert!(run(&clock, policy.call(|_| taking(&clock, millis(50)))).is_ok());
    }
    let deadline = Deadline::after(clock.now(), millis(40));
    let refused = run(&clock, policy.call(|_| taking(&clock, millis(50))).until(deadline));
    let refused = refused.expect_err("it takes 50 ms").rejected().expect("it isn't begun");
    assert_eq!(refused.reason, RejectedBy::TooLate);
    assert!(run(&clock, policy.call(|_| taking(&clock, millis(50)))).is_ok(), "without one it is");
}

#[test]
fn a_recovered_server_is_soon_detected() {
    let clock = clock();
    let policy = pipeline(&clock, Stages::new().shedding(shed_line(1)));
    for _ in 0..40 {
        assert!(run(&clock, policy.call(|_| taking(&clock, millis(1_500)))).is_ok());
    }
    let mut served = 0;
    for _ in 0..300 {
        let deadline = Deadline::after(clock.now(), SECOND);
        served += u32::from(run(&clock, policy.call(|_| taking(&clock, millis(1))).until(deadline)).is_ok());
        clock.advance(millis(10));
    }
    assert!(served > 140, "it is quick again, and only the first second and a half is lost: {served}");
}

#[test]
fn hung_calls_do_not_extend_the_maximum_queue_wait() {
    let clock = clock();
    let line = shed_line(1);
    let policy = pipeline(&clock, Stages::new().shedding(line.clone()));
    let mut hung = pin!(policy.call(|_| pending::<Result<(), ()>>()));
    assert!(poll(hung.as_mut()).is_pending());
    let mut tasks = Tasks::new(&clock);
    tasks.spawn(&policy, tenant(0), 0, Deadline::NEVER);
    tasks.advance(1_100);
    assert_eq!(tasks.ended, [(0, 1_001, Some(RejectedBy::TooLate))], "a second is the longest");
    line.resize(clock.now(), 2);
    assert!(run(&clock, policy.call(|_| ready(Ok::<_, ()>(())))).is_ok());
}

/// Adds the queueing stage with this number, and returns a check that its queue is empty.
fn with_line(stages: Stages, number: usize, clock: &ManualClock) -> (Stages, Box<dyn Fn() -> bool>) {
    match number {
        0 => {
            let bulkhead = bulkhead(1, 3);
            let stages = stages.queued_bulkhead(bulkhead.clone());
            (stages, Box::new(move || (bulkhead.in_use(), bulkhead.queued()) == (0, 0)))
        }
        1 => {
            let throttle = throttle(clock);
            (stages.throttle(throttle.clone()), Box::new(move || throttle.is_empty()))
        }
        _ => {
            let line = shed_line(1);
            let stages = stages.shedding(line.clone());
            (stages, Box::new(move || (line.running(), line.queued()) == (0, 0)))
        }
    }
}

#[test]
fn leaving_a_queue_at_any_point_leaks_nothing() {
    for (line, steps) in (0..3).flat_map(|line| (0..8).map(move |steps| (line, steps))) {
        let clock = clock();
        // An admission policy on each side, whose permits must be released too.
        let (outer, inner) = (bulkhead(2, 0), bulkhead(2, 0));
        let stages = Stages::new().bulkhead(outer.clone()).timeout(9 * SECOND);
        let (stages, is_left) = with_line(stages.retry(retries(2, budget(100, 100))), line, &clock);
        let policy = pipeline(&clock, stages.bulkhead(inner.clone()));
        {
            let mut calls = [0, 1].map(|_| Some(Box::pin(policy.call(|_| taking(&clock, millis(50))))));
            for _ in 0..steps {
                for call in &mut calls {
                    if call.as_mut().is_some_and(|call| poll(call.as_mut()).is_ready()) {
                        *call = None;
                    }
                }
                clock.advance(millis(30));
            }
        }
        assert!(is_left(), "line {line} after {steps} steps");
        assert_eq!((outer.in_use(), inner.in_use(), clock.sleepers()), (0, 0, 0));
        clock.advance(SECOND);
        assert!(run(&clock, policy.call(|_| ready(Ok::<_, &str>(())))).is_ok());
    }
}

#[test]
fn queue_time_counts_for_outer_limits_and_not_for_the_callee() {
    for line in 0..3 {
        let clock = clock();
        let config = BreakerConfig { slow_after: millis(60), minimum_calls: 1, ..BreakerConfig::default() };
        let breaker = Arc::new(Breaker::new(config).expect("it is right"));
        let (inside, _) = with_line(Stages::new().breaker(breaker.clone()), line, &clock);
        let inside = pipeline(&clock, inside.timeout(millis(60)));
        let (outside, _) = with_line(Stages::new().timeout(millis(75)), line, &clock);
        let outside = pipeline(&clock, outside);
        for (policy, is_in_time) in [(inside, true), (outside, false)] {
            let mut first = pin!(policy.call(|_| taking(&clock, millis(50))));
            assert!(poll(first.as_mut()).is_pending());
            let second = run(&clock, async {
                let second = policy.call(|_| taking(&clock, millis(50)));
                futures_like_join(first, second).await
            });
            assert_eq!(second.is_ok(), is_in_time, "line {line}: {second:?}");
        }
        let counts = breaker.counts(clock.now());
        assert_eq!((counts.total, counts.slow), (2, 0), "line {line}");
    }
}

/// Waits for both, and returns what the second says.
async fn futures_like_join<A: Future, B: Future>(first: Pin<&mut A>, second: B) -> B::Output {
    let (mut first, mut second) = (Some(first), pin!(second));
    let mut answer = None;
    std::future::poll_fn(|context| {
        if first.as_mut().is_some_and(|first| first.as_mut().poll(context).is_ready()) {
            first = None;
        }
        if answer.is_none() {
            if let Poll::Ready(said) = second.as_mut().poll(context) {
                answer = Some(said);
            }
        }
        if first.is_none() && answer.is_some() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await;
    answer.expect("it has answered")
}

#[test]
fn a_hedge_never_queues() {
    let clock = clock();
    let config = HedgeConfig { most: millis(10), ..HedgeConfig::default() };
    let hedge = Arc::new(HedgePolicy::new(config, budget(100, 100)).expect("it is right"));
    let bulkhead = bulkhead(1, 3);
    let stages = Stages::new().idempotent().timeout(SECOND).hedge(hedge).queued_bulkhead(bulkhead.clone());
    let policy = pipeline(&clock, stages);
    assert!(run(&clock, policy.call(|_| taking(&clock, millis(50)))).is_ok());
    assert_eq!((bulkhead.in_use(), bulkhead.queued()), (0, 0));
}

#[test]
fn a_blocking_call_queues_too() {
    let clock = clock();
    let bulkhead = bulkhead(1, 3);
    let policy = pipeline(&clock, Stages::new().timeout(SECOND).queued_bulkhead(bulkhead.clone()));
    let begun = clock.now();
    let mut held = Some(bulkhead.try_acquire_owned(begun, 0).expect("there is room"));
    let wait = |pause| {
        clock.advance(pause);
        if clock.now().since(begun) >= millis(20) {
            held = None;
        }
    };
    assert_eq!(policy.call_blocking(|_| Ok::<_, ()>(7), wait), Ok(7));
    assert_eq!(clock.now().since(begun), millis(20));
    let _held = bulkhead.try_acquire(clock.now()).expect("there is room");
    let error =
        policy.call_blocking(|_| Ok::<_, ()>(7), |pause| clock.advance(pause)).expect_err("it is full");
    assert_eq!(error.rejected().map(|rejected| rejected.reason), Some(RejectedBy::TooLate));
    assert_eq!(clock.now().since(begun), millis(1_020));
}

#[test]
fn a_permit_of_a_call_that_waited_and_was_refused_is_given_back() {
    let clock = clock();
    let limiter = Arc::new(RateLimiter::new(Quota::per_second(1, 2).expect("it is right")));
    let breaker = Arc::new(Breaker::new(BreakerConfig::default()).expect("it is right"));
    breaker.force_open(clock.now());
    let bulkhead = bulkhead(1, 3);
    let stages = Stages::new().limiter(limiter.clone()).queued_bulkhead(bulkhead.clone()).breaker(breaker);
    let policy = pipeline(&clock, stages);
    let held = bulkhead.try_acquire_owned(clock.now(), 0).expect("there is room");
    let mut call = pin!(policy.call(|_| ready(Ok::<_, ()>(()))));
    assert!(poll(call.as_mut()).is_pending());
    clock.advance(millis(50));
    drop(held);
    assert!(matches!(poll(call.as_mut()), Poll::Ready(Err(_))));
    assert_eq!((limiter.remaining(clock.now()), bulkhead.in_use()), (2, 0));
}

#[test]
fn a_bulkhead_is_recognized_with_and_without_its_queue() {
    let bulkhead = bulkhead(1, 3);
    let stages = Stages::new().bulkhead(bulkhead.clone()).queued_bulkhead(bulkhead);
    let fault = Pipeline::new("test", clock(), stages).expect_err("it would wait for itself");
    assert_eq!(fault, StageError::SameGateTwice("bulkhead line"));
}

#[test]
fn a_throttling_callee_is_sent_less() {
    let clock = clock();
    let limiter = Arc::new(CubicLimiter::new(clock.now(), millis(500)));
    let policy = pipeline(&clock, Stages::new().cubic(limiter.clone()));
    let judge = |result: &Result<(), &'static str>| match result {
        Err("too fast") => Verdict::Failure(Failure::new(Outcome::NotDone).for_load()),
        other => not_done(other),
    };
    let call = |answer| run(&clock, policy.call(move |_| ready(answer)).classify(judge));
    for _ in 0..20 {
        clock.advance(millis(100));
        assert!(call(Ok(())).is_ok());
    }
    assert_eq!(limiter.per_second(), None, "nothing is held back before");
    assert!(call(Err("broken")).is_err());
    assert_eq!(limiter.per_second(), None, "nor by what has other reasons");
    assert!(call(Err("too fast")).is_err());
    let rate = limiter.per_second().expect("it was told");
    assert!((6.0..9.0).contains(&rate), "{rate}: seven tenths of ten, and a little");
    let begun = clock.now();
    (0..20).for_each(|_| assert!(call(Ok(())).is_ok()));
    assert!(clock.now().since(begun) > SECOND, "twenty at once were held back");
    // Calls beyond the maximum wait are rejected, and their permits are returned.
    let mut waiting: Vec<_> = (0..50).map(|_| Box::pin(policy.call(|_| ready(Ok::<_, &str>(()))))).collect();
    let refused = waiting.iter_mut().map(|call| u32::from(poll(call.as_mut()).is_ready())).sum::<u32>();
    assert!(refused > 30, "{refused}");
}

#[test]
fn a_paced_limiter_and_a_queue_delay_a_call_in_turn() {
    let clock = clock();
    let limiter = RateLimiter::new(Quota::per_second(10, 1).expect("it is right")).with_reservations(SECOND);
    let paced = PacedLimiter::new(Arc::new(limiter), SECOND);
    let bulkhead = bulkhead(1, 3);
    let policy = pipeline(&clock, Stages::new().paced(paced).queued_bulkhead(bulkhead.clone()));
    assert!(run(&clock, policy.call(|_| ready(Ok::<_, ()>(())))).is_ok());
    let begun = clock.now();
    let mut held = Some(bulkhead.try_acquire_owned(begun, 0).expect("there is room"));
    let mut call = pin!(policy.call(|_| ready(Ok::<_, ()>(()))));
    let mut steps = 0;
    while poll(call.as_mut()).is_pending() {
        clock.advance(millis(10));
        steps += 1;
        if steps == 3 {
            held = None;
        }
    }
    assert!(held.is_none());
    assert_eq!(clock.now().since(begun), millis(100), "the pace is longer than the line");
}
