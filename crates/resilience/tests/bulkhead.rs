//! Bulkheads: permits, queue, partitions.

use std::future::Future;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use proptest::prelude::*;
use quorate_core::Time;
use quorate_resilience::bulkhead::{Bulkhead, BulkheadConfig, Entering};
use quorate_resilience::clock::{Clock, ManualClock};
use quorate_resilience::error::RejectedBy;
use quorate_resilience::timeout::Deadline;

fn at(millis: u64) -> Time {
    Time::from_millis(millis)
}

fn bulkhead(limit: u32, queue: usize) -> Bulkhead {
    let config = BulkheadConfig { limit, queue, ..BulkheadConfig::default() };
    Bulkhead::new(config).expect("the configuration is right")
}

fn parted(limit: u32, weights: &[u32]) -> Bulkhead {
    let config = BulkheadConfig { limit, queue: 100, weights: weights.to_vec(), ..BulkheadConfig::default() };
    Bulkhead::new(config).expect("the configuration is right")
}

fn poll<F: Future + Unpin>(future: &mut F) -> Poll<F::Output> {
    pin!(future).poll(&mut Context::from_waker(Waker::noop()))
}

#[test]
fn a_permit_lives_until_it_is_dropped_not_until_the_call_is_ready() {
    let bulkhead = Arc::new(bulkhead(1, 0));
    // The response is there, and its body, which holds the permit, is still being sent.
    let body = bulkhead.try_acquire_owned(at(0), 0).expect("there is room");
    assert_eq!(bulkhead.try_acquire(at(0)).expect_err("it is full").reason, RejectedBy::BulkheadFull);
    drop(body);
    assert!(bulkhead.try_acquire(at(0)).is_ok());
}

#[test]
fn a_refused_call_holds_no_permit() {
    let bulkhead = bulkhead(2, 1);
    let held = [bulkhead.try_acquire(at(0)), bulkhead.try_acquire(at(0))];
    for _ in 0..100 {
        assert!(bulkhead.try_acquire(at(0)).is_err());
    }
    drop(held);
    assert_eq!(bulkhead.in_use(), 0);
}

#[test]
fn waiters_are_served_in_order() {
    let bulkhead = bulkhead(1, 2);
    let permit = bulkhead.try_acquire(at(0)).expect("there is room");
    let mut first = bulkhead.enter(at(0), 0, Time::MAX).expect("there is a place");
    let mut second = bulkhead.enter(at(0), 0, Time::MAX).expect("there is a place");
    let full = bulkhead.enter(at(0), 0, Time::MAX).expect_err("two may wait");
    assert_eq!(full.reason, RejectedBy::QueueFull);
    assert!(poll(&mut first).is_pending() && poll(&mut second).is_pending());
    drop(permit);
    assert!(bulkhead.try_acquire(at(0)).is_err(), "it is the first one's");
    assert!(poll(&mut second).is_pending());
    let Poll::Ready(Ok(permit)) = poll(&mut first) else { panic!("its turn has come") };
    drop(permit);
    assert!(matches!(poll(&mut second), Poll::Ready(Ok(_))));
    assert_eq!((bulkhead.in_use(), bulkhead.queued()), (0, 0));
    assert!(bulkhead.try_acquire(at(0)).is_ok(), "nobody waits any more");
}

#[test]
fn a_waiter_that_goes_away_passes_its_permit_on() {
    let bulkhead = bulkhead(1, 3);
    let permit = bulkhead.try_acquire(at(0)).expect("there is room");
    let mut waiting: Vec<_> =
        (0..3).map(|_| bulkhead.enter(at(0), 0, Time::MAX).expect("there is a place")).collect();
    waiting.iter_mut().for_each(|waiting| assert!(poll(waiting).is_pending()));
    let mut third = waiting.pop().expect("there are three");
    let second = waiting.pop().expect("there are two");
    drop(second);
    drop(permit);
    drop(waiting);
    assert!(matches!(poll(&mut third), Poll::Ready(Ok(_))), "the first had it and never took it");
    assert_eq!((bulkhead.in_use(), bulkhead.queued()), (0, 0));
}

#[test]
fn a_waiter_past_its_deadline_is_rejected() {
    let bulkhead = bulkhead(1, 2);
    assert_eq!(bulkhead.enter(at(5), 0, at(5)).expect_err("it is over").reason, RejectedBy::TooLate);
    let permit = bulkhead.try_acquire(at(0)).expect("there is room");
    let mut soon = bulkhead.enter(at(0), 0, at(10)).expect("there is a place");
    let mut later = bulkhead.enter(at(0), 0, at(20)).expect("there is a place");
    assert!(poll(&mut soon).is_pending() && poll(&mut later).is_pending());
    assert_eq!(bulkhead.deadline(), Some(at(10)));
    assert_eq!(bulkhead.expire(at(9)), 0);
    assert_eq!(bulkhead.expire(at(10)), 1);
    assert_eq!(bulkhead.deadline(), Some(at(20)));
    let Poll::Ready(Err(late)) = poll(&mut soon) else { panic!("its deadline has passed") };
    assert_eq!(late.reason, RejectedBy::TooLate);
    drop(permit);
    assert!(matches!(poll(&mut later), Poll::Ready(Ok(_))));
    assert_eq!((bulkhead.deadline(), bulkhead.in_use()), (None, 0));
}

#[test]
fn shrinking_waits_for_releases_and_growing_admits_waiters() {
    let bulkhead = bulkhead(3, 2);
    let mut held: Vec<_> = (0..3).map(|_| bulkhead.try_acquire(at(0)).expect("there is room")).collect();
    bulkhead.resize(1);
    assert_eq!((bulkhead.in_use(), bulkhead.limit()), (3, 1));
    held.truncate(1);
    assert!(bulkhead.try_acquire(at(0)).is_err(), "the debt is paid, and the one place taken");
    let mut waiting = bulkhead.enter(at(0), 0, Time::MAX).expect("there is a place");
    assert!(poll(&mut waiting).is_pending());
    bulkhead.resize(2);
    assert!(matches!(poll(&mut waiting), Poll::Ready(Ok(_))));
    bulkhead.resize(0);
    assert_eq!(bulkhead.limit(), 1, "it never closes");
}

#[test]
fn an_idle_share_is_lent_and_comes_back() {
    let bulkhead = parted(10, &[1, 1]);
    assert_eq!([bulkhead.share(0), bulkhead.share(1)], [5, 5]);
    let mut lent: Vec<_> =
        (0..10).map(|_| bulkhead.try_acquire_in(at(0), 0).expect("the other half is idle")).collect();
    assert!(bulkhead.try_acquire_in(at(0), 1).is_err(), "all is out; but it is owed now");
    lent.pop();
    assert!(bulkhead.try_acquire_in(at(1), 0).is_err(), "what comes back isn't lent again");
    let own = bulkhead.try_acquire_in(at(1), 1).expect("it is its own");
    lent.pop();
    assert!(bulkhead.try_acquire_in(at(1), 0).is_ok(), "nobody is owed any more");
    drop(own);
    let held: Vec<_> = (0..2).map(|_| bulkhead.try_acquire_in(at(1), 0)).collect();
    assert!((0..2).all(|_| bulkhead.try_acquire_in(at(1), 1).is_err()));
    drop(held);
    assert!(bulkhead.try_acquire_in(at(2), 0).is_err(), "it is owed again");
    assert!(bulkhead.try_acquire_in(at(1_001), 0).is_ok(), "who doesn't ask for a second isn't waited for");
}

#[test]
fn a_partition_of_one_percent_has_one_permit() {
    let bulkhead = parted(10, &[99, 1]);
    assert_eq!([bulkhead.share(0), bulkhead.share(1), bulkhead.share(7)], [9, 1, 1]);
    let config = BulkheadConfig { weights: vec![0, 1], ..BulkheadConfig::default() };
    assert_eq!(Bulkhead::new(config).expect_err("no weight").field(), "weights");
}

#[test]
fn the_partition_furthest_below_its_share_is_served_first() {
    let bulkhead = parted(4, &[3, 1]);
    let mut held: Vec<_> = (0..4).map(|_| bulkhead.try_acquire_in(at(0), 1).expect("lent")).collect();
    let mut small: Vec<_> =
        (0..4).map(|_| bulkhead.enter(at(0), 1, Time::MAX).expect("there is a place")).collect();
    let mut large: Vec<_> =
        (0..4).map(|_| bulkhead.enter(at(0), 0, Time::MAX).expect("there is a place")).collect();
    let mut got = Vec::new();
    while held.pop().is_some() {
        got.extend(large.iter_mut().filter_map(
            |waiting| match waiting.is_waiting().then(|| poll(waiting)) {
                Some(Poll::Ready(Ok(permit))) => Some(permit),
                _ => None,
            },
        ));
    }
    assert_eq!(got.len(), 3, "three parts of four are the large one's, though the small one came first");
    let permits: Vec<_> = small
        .iter_mut()
        .filter_map(|waiting| match poll(waiting) {
            Poll::Ready(Ok(permit)) => Some(permit),
            _ => None,
        })
        .collect();
    assert_eq!(permits.len(), 1);
}

#[test]
fn a_partition_that_always_queues_keeps_no_other_from_its_share() {
    let config = BulkheadConfig { limit: 2, queue: 2, weights: vec![1, 1], ..BulkheadConfig::default() };
    let bulkhead = Bulkhead::new(config).expect("the configuration is right");
    let mut held: Vec<_> =
        (0..2).map(|_| bulkhead.try_acquire_in(at(0), 0).expect("the other half is idle")).collect();
    let mut waiting: Vec<_> = bulkhead.enter(at(0), 0, Time::MAX).into_iter().collect();
    let full = bulkhead.enter(at(0), 0, Time::MAX).expect_err("half of the queue is its own");
    assert_eq!(full.reason, RejectedBy::QueueFull);
    assert!(bulkhead.try_acquire_in(at(0), 1).is_err(), "all is out; but it is owed now");
    drop(held.remove(0));
    assert!(poll(&mut waiting[0]).is_pending(), "what comes back is not lent again, in turn either");
    let own = bulkhead.try_acquire_in(at(1), 1).expect("it is its own, though the other waits");
    for millis in 2..1_000 {
        drop(held.pop());
        let Poll::Ready(Ok(permit)) = poll(&mut waiting[0]) else { panic!("each has one of two") };
        held.push(permit);
        waiting = bulkhead.enter(at(millis), 0, Time::MAX).into_iter().collect();
    }
    drop(own);
    let Poll::Ready(Ok(lent)) = poll(&mut waiting[0]) else { panic!("nobody is owed") };
    let mut one = bulkhead.enter(at(1_000), 1, Time::MAX).expect("half of the queue is its own");
    drop(lent);
    assert!(matches!(poll(&mut one), Poll::Ready(Ok(_))), "and it need not be quick");
}

#[test]
fn a_reserved_permit_is_not_lent_to_a_new_caller() {
    let bulkhead = parted(2, &[1, 1]);
    let mut held: Vec<_> = (0..2).map(|_| bulkhead.try_acquire_in(at(0), 0).expect("lent")).collect();
    assert!(bulkhead.try_acquire_in(at(0), 1).is_err());
    held.pop();
    let mut entering = bulkhead.enter(at(1), 0, Time::MAX).expect("there is a place");
    assert!(entering.is_waiting(), "the other is owed");
    assert_eq!(bulkhead.deadline(), Some(at(1_000)), "for a second");
    bulkhead.expire(at(999));
    assert!(poll(&mut entering).is_pending());
    bulkhead.expire(at(1_000));
    assert!(matches!(poll(&mut entering), Poll::Ready(Ok(_))), "who doesn't come isn't waited for");
}

#[test]
fn one_reading_far_ahead_stops_no_lending() {
    let bulkhead = parted(2, &[1, 1]);
    let held: Vec<_> = (0..2).map(|_| bulkhead.try_acquire_in(at(0), 0).expect("lent")).collect();
    assert!(bulkhead.try_acquire_in(at(100_000_000), 1).is_err());
    drop(held);
    let _own = bulkhead.try_acquire_in(at(10), 0).expect("its own");
    assert!(bulkhead.try_acquire_in(at(10), 0).is_ok(), "nothing is owed for a day");
    let mut waiting = bulkhead.enter(at(10), 0, Time::MAX).expect("there is room");
    assert!(matches!(poll(&mut waiting), Poll::Ready(Ok(_))));
}

#[test]
fn a_partition_with_a_reservation_is_first_when_permits_are_fewer_than_partitions() {
    let bulkhead = parted(1, &[1, 1]);
    let held = bulkhead.try_acquire_in(at(0), 0).expect("there is room");
    assert!(bulkhead.try_acquire_in(at(0), 1).is_err());
    drop(held);
    assert!(bulkhead.try_acquire_in(at(1), 0).is_err(), "the other was refused first");
    let mut entering = bulkhead.enter(at(1), 0, Time::MAX).expect("there is a place");
    let held = bulkhead.try_acquire_in(at(2), 1).expect("it is owed");
    assert!(poll(&mut entering).is_pending() && bulkhead.try_acquire_in(at(2), 1).is_err());
    drop(held);
    assert!(matches!(poll(&mut entering), Poll::Ready(Ok(_))), "now it is the first one's turn");
}

#[test]
fn an_infrequent_partition_gets_its_share() {
    for every in [200, 900, 1_100, 1_500, 3_000, 10_000, 25_000] {
        let bulkhead = parted(10, &[1, 1]);
        // The busy partition takes every permit it can, for 50 to 149 ms each. The quiet one wants one of its
        // five.
        let (mut loud, mut asked, mut got) = (Vec::new(), 0, 0);
        for now in 1_000..1_000 + 40 * every {
            loud.retain(|(until, _)| *until > now);
            if now % every == 0 {
                asked += 1;
                got += u32::from(bulkhead.try_acquire_in(at(now), 1).is_ok());
            }
            let taken = std::iter::from_fn(|| bulkhead.try_acquire_in(at(now), 0).ok());
            loud.extend(taken.map(|permit| (now + 50 + now % 100, permit)));
        }
        assert!(got * 2 + 2 >= asked, "each {every} ms: {got} of {asked}");
    }
}

#[test]
fn a_reservation_for_an_absent_partition_expires() {
    let bulkhead = parted(2, &[1, 1]);
    let mut held: Vec<_> = (0..2).map(|_| bulkhead.try_acquire_in(at(0), 0).expect("lent")).collect();
    for refused in [1_000, 21_000] {
        assert!(bulkhead.try_acquire_in(at(refused), 1).is_err());
    }
    held.pop();
    assert!(bulkhead.try_acquire_in(at(60_999), 0).is_err(), "twice as long as it took to come back");
    assert!(bulkhead.try_acquire_in(at(61_000), 0).is_ok());
}

/// A waker that does something with the bulkhead when it is dropped, woken or cloned.
struct Meddler(Arc<Bulkhead>);

impl Wake for Meddler {
    fn wake(self: Arc<Self>) {}
}

impl Drop for Meddler {
    fn drop(&mut self) {
        drop(self.0.enter(at(0), 0, Time::MAX));
        let _ = (self.0.queued(), self.0.deadline());
    }
}

#[test]
fn wakers_are_dropped_outside_the_lock() {
    let bulkhead = Arc::new(bulkhead(1, 10));
    let waker = || Waker::from(Arc::new(Meddler(bulkhead.clone())));
    let held = bulkhead.try_acquire(at(0)).expect("there is room");
    let mut waiting = bulkhead.enter(at(0), 0, at(5)).expect("there is a place");
    for _ in 0..2 {
        assert!(pin!(&mut waiting).poll(&mut Context::from_waker(&waker())).is_pending());
    }
    let mut leaving = bulkhead.enter(at(0), 0, Time::MAX).expect("there is a place");
    assert!(pin!(&mut leaving).poll(&mut Context::from_waker(&waker())).is_pending());
    drop(leaving);
    bulkhead.expire(at(5));
    let mut served = bulkhead.enter(at(5), 0, Time::MAX).expect("there is a place");
    assert!(pin!(&mut served).poll(&mut Context::from_waker(&waker())).is_pending());
    drop(held);
    assert!(matches!(poll(&mut served), Poll::Ready(Ok(_))));
}

#[test]
fn a_waiter_with_a_timer_expires_by_itself() {
    let (bulkhead, clock) = (bulkhead(1, 2), ManualClock::new());
    let held = bulkhead.try_acquire(at(0)).expect("there is room");
    let deadline = Deadline::after(clock.now(), Duration::from_millis(10));
    let mut late = Box::pin(bulkhead.acquire(&clock, 0, deadline));
    let mut patient = Box::pin(bulkhead.acquire(&clock, 0, Deadline::NEVER));
    assert!(poll(&mut late).is_pending() && poll(&mut patient).is_pending());
    clock.advance(Duration::from_millis(9));
    assert!(poll(&mut late).is_pending());
    clock.advance(Duration::from_millis(1));
    let Poll::Ready(Err(refused)) = poll(&mut late) else { panic!("its deadline has passed") };
    assert_eq!(refused.reason, RejectedBy::TooLate);
    drop(held);
    assert!(matches!(poll(&mut patient), Poll::Ready(Ok(_))));
}

#[test]
fn a_waiter_with_a_timer_gets_an_unclaimed_reserved_permit() {
    let (bulkhead, clock) = (parted(2, &[1, 1]), ManualClock::new());
    let mut held: Vec<_> = (0..2).map(|_| bulkhead.try_acquire_in(at(0), 0).expect("lent")).collect();
    let mut waiting = Box::pin(bulkhead.acquire(&clock, 0, Deadline::NEVER));
    assert!(poll(&mut waiting).is_pending());
    assert!(bulkhead.try_acquire_in(at(0), 1).is_err());
    held.pop();
    assert!(poll(&mut waiting).is_pending(), "it is held back");
    clock.advance(Duration::from_secs(1));
    assert!(matches!(poll(&mut waiting), Poll::Ready(Ok(_))));
}

/// How often it was woken.
#[derive(Default)]
struct Woken(AtomicUsize);

impl Wake for Woken {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

impl Woken {
    /// Polls a future if it was woken since.
    fn poll<F: Future + Unpin>(self: &Arc<Self>, future: &mut F) -> Option<Poll<F::Output>> {
        let waker = Waker::from(self.clone());
        (self.0.swap(0, Ordering::SeqCst) > 0).then(|| pin!(future).poll(&mut Context::from_waker(&waker)))
    }
}

#[test]
fn a_waiter_behind_an_expired_one_is_woken_for_a_reserved_permit() {
    let (bulkhead, clock) = (parted(2, &[1, 1]), ManualClock::new());
    let mut held: Vec<_> = (0..2).map(|_| bulkhead.try_acquire_in(at(0), 0).expect("lent")).collect();
    let deadline = Deadline::after(clock.now(), Duration::from_millis(50));
    let mut hasty = Box::pin(bulkhead.acquire(&clock, 0, deadline));
    let mut patient = Box::pin(bulkhead.acquire(&clock, 0, Deadline::NEVER));
    let wakers: [Arc<Woken>; 2] = std::array::from_fn(|_| Arc::new(Woken(AtomicUsize::new(1))));
    let [hastily, patiently] = &wakers;
    assert!(matches!(hastily.poll(&mut hasty), Some(Poll::Pending)));
    assert!(matches!(patiently.poll(&mut patient), Some(Poll::Pending)));
    assert!(bulkhead.try_acquire_in(at(0), 1).is_err(), "owed until a second has passed");
    clock.advance(Duration::from_millis(10));
    held.pop();
    assert!(matches!(hastily.poll(&mut hasty), Some(Poll::Pending)), "it is held back");
    clock.advance(Duration::from_millis(40));
    let Some(Poll::Ready(Err(refused))) = hastily.poll(&mut hasty) else { panic!("its deadline has passed") };
    assert_eq!(refused.reason, RejectedBy::TooLate);
    assert!(matches!(patiently.poll(&mut patient), Some(Poll::Pending)), "it is the one who looks now");
    clock.advance(Duration::from_millis(950));
    assert!(matches!(patiently.poll(&mut patient), Some(Poll::Ready(Ok(_)))));
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Take(usize),
    Enter(usize, u64),
    Release(usize),
    Leave(usize),
    Resize(u32),
    Pass(i64),
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => (0_usize..3).prop_map(Step::Take),
        3 => (0_usize..3, 1_u64..50).prop_map(|(partition, patience)| Step::Enter(partition, patience)),
        4 => (0_usize..100).prop_map(Step::Release),
        2 => (0_usize..100).prop_map(Step::Leave),
        1 => (0_u32..6).prop_map(Step::Resize),
        1 => prop_oneof![3 => 0_i64..400, 1 => -400_i64..0, 1 => -9_000_i64..9_000].prop_map(Step::Pass),
    ]
}

proptest! {
    #[test]
    fn a_partition_gets_its_share_regardless_of_the_other(
        limit in 2_u32..6,
        loud in 1_u32..4,
        asks in prop::collection::vec((0_u8..4, any::<bool>()), 30..80),
    ) {
        let config = BulkheadConfig { limit, queue: 4, weights: vec![loud, 1], ..BulkheadConfig::default() };
        let bulkhead = Bulkhead::new(config).expect("the configuration is right");
        let (mut of_loud, mut waiting, mut of_quiet) = (Vec::new(), Vec::new(), Vec::new());
        let mut asked = 0;
        for (turn, (what, gives_back)) in asks.into_iter().enumerate() {
            let now = at(turn as u64);
            // The busy partition takes or queues for every permit, and occasionally releases one.
            of_loud.extend(std::iter::from_fn(|| bulkhead.try_acquire_in(now, 0).ok()));
            waiting.extend(std::iter::from_fn(|| bulkhead.enter(now, 0, Time::MAX).ok()).take(4));
            if what == 0 || gives_back {
                of_loud.pop();
            }
            let mut still = Vec::new();
            for mut entering in waiting.drain(..) {
                match poll(&mut entering) {
                    Poll::Ready(permit) => of_loud.extend(permit.ok()),
                    Poll::Pending => still.push(entering),
                }
            }
            waiting = still;
            // The quiet partition only tries, without queueing.
            let share = bulkhead.share(1) as usize;
            if of_quiet.len() < share {
                asked += 1;
                of_quiet.extend(bulkhead.try_acquire_in(now, 1).ok());
                if !of_quiet.is_empty() {
                    asked = 0;
                }
            }
            prop_assert!(bulkhead.in_use() <= limit);
            if of_loud.is_empty() {
                asked = 0;
            }
        }
        // Two released permits are enough, because one may have been granted before it asked.
        while of_quiet.is_empty() && asked > 0 {
            let before = of_loud.len();
            of_loud.pop();
            of_quiet.extend(bulkhead.try_acquire_in(at(90), 1).ok());
            prop_assert!(!of_quiet.is_empty() || before > 0, "it never got any");
            prop_assert!(!of_quiet.is_empty(), "what came back went elsewhere");
        }
    }

    #[test]
    fn permits_are_conserved_under_any_operations(
        weights in prop::collection::vec(1_u32..5, 0..3),
        steps in prop::collection::vec(step(), 1..200),
    ) {
        let partitions = weights.len().max(1);
        let config = BulkheadConfig { limit: 3, queue: 4, weights, ..BulkheadConfig::default() };
        let bulkhead = Bulkhead::new(config).expect("the configuration is right");
        let (mut held, mut waiting) = (Vec::new(), Vec::new());
        let (mut now, mut most) = (10_000_u64, 3);
        for step in steps {
            match step {
                Step::Take(partition) => held.extend(bulkhead.try_acquire_in(at(now), partition).ok()),
                Step::Enter(partition, patience) => {
                    waiting.extend(bulkhead.enter(at(now), partition, at(now + patience)).ok());
                }
                Step::Release(which) if !held.is_empty() => drop(held.swap_remove(which % held.len())),
                Step::Leave(which) if !waiting.is_empty() => {
                    drop(waiting.swap_remove(which % waiting.len()));
                }
                Step::Resize(limit) => bulkhead.resize(limit),
                Step::Pass(millis) => {
                    now = now.saturating_add_signed(millis);
                    bulkhead.expire(at(now));
                }
                Step::Release(_) | Step::Leave(_) => {}
            }
            let mut still = Vec::new();
            for mut entering in waiting.drain(..) {
                match poll(&mut entering) {
                    Poll::Ready(Ok(permit)) => held.push(permit),
                    Poll::Ready(Err(late)) => prop_assert_eq!(late.reason, RejectedBy::TooLate),
                    Poll::Pending => still.push(entering),
                }
            }
            waiting = still;
            // After the limit shrinks, the permits in use do not increase.
            prop_assert!(bulkhead.in_use() <= most.max(bulkhead.limit()));
            most = bulkhead.in_use().max(bulkhead.limit());
            prop_assert_eq!(bulkhead.in_use() as usize, held.len());
            prop_assert_eq!(bulkhead.queued(), waiting.len());
            prop_assert!(waiting.len() <= 4.max(partitions));
            // A permit may be free beside a waiter only if it is reserved for another partition, for at most
            // a minute.
            if bulkhead.in_use() < bulkhead.limit() && !waiting.is_empty() {
                let out = |partition| held.iter().filter(|permit| permit.partition() == partition).count() as u32;
                let waits = |partition| waiting.iter().any(|entering: &Entering<_>| entering.partition() == partition);
                let owed = (0..partitions).any(|other| !waits(other) && out(other) < bulkhead.share(other));
                prop_assert!(owed, "nobody is owed what is held back");
                prop_assert!(bulkhead.deadline().is_some(), "and nobody would look again");
            }
        }
        waiting.clear();
        held.clear();
        prop_assert_eq!((bulkhead.in_use(), bulkhead.queued()), (0, 0));
        let all: Vec<_> = (0..bulkhead.limit()).map(|_| bulkhead.try_acquire(at(now + 60_000))).collect();
        prop_assert!(all.iter().all(Result::is_ok));
    }
}

#[test]
fn a_config_out_of_range_names_its_field() {
    let field =
        |config: BulkheadConfig| Bulkhead::new(config).expect_err("it is out of range").field().to_owned();
    assert_eq!(field(BulkheadConfig { limit: 0, ..BulkheadConfig::default() }), "limit");
    assert_eq!(field(BulkheadConfig { queue: 1 << 30, ..BulkheadConfig::default() }), "queue");
    let reclaim = Duration::from_secs(4_000);
    assert_eq!(field(BulkheadConfig { reclaim, ..BulkheadConfig::default() }), "reclaim");
}
