//! Concurrent calls for one key share one execution.

use std::future::{Pending, pending, poll_fn, ready};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::task::Poll;

use quorate_resilience::coalesce::Coalescer;
use tokio::sync::oneshot;
use tokio_test::{assert_pending, assert_ready_eq, task};

use crate::fixture::SECOND;

fn never_started() -> Pending<u32> {
    panic!("an execution is running")
}

#[tokio::test(start_paused = true)]
async fn each_key_has_one_execution_and_nothing_is_cached() {
    let coalescer = Arc::new(Coalescer::new());
    let executions = Arc::new(AtomicU32::new(0));
    for round in 1..=2 {
        let mut calls = Vec::new();
        for key in (0..100_u32).map(|call| call % 2) {
            let coalescer = Arc::clone(&coalescer);
            let executions = Arc::clone(&executions);
            let fetch = async move {
                executions.fetch_add(1, Ordering::Relaxed);
                tokio::time::sleep(SECOND).await;
                key + round
            };
            calls.push(tokio::spawn(
                async move { assert_eq!(coalescer.run(key, || fetch).await, key + round) },
            ));
        }
        for call in calls {
            call.await.unwrap();
        }
        assert_eq!(executions.load(Ordering::Relaxed), 2 * round);
        assert_eq!(coalescer.in_flight(), 0);
    }
}

#[test]
fn the_others_finish_if_the_first_caller_is_dropped_or_no_longer_polled() {
    for is_dropped in [true, false] {
        let coalescer = Coalescer::new();
        let (sender, receiver) = oneshot::channel();
        let mut first = task::spawn(coalescer.run("key", || async { receiver.await.unwrap() }));
        let mut second = task::spawn(coalescer.run("key", never_started));
        assert_pending!(first.poll());
        assert_pending!(second.poll());
        let first = if is_dropped {
            drop(first);
            None
        } else {
            Some(first)
        };

        sender.send(7).unwrap();
        assert!(second.is_woken());
        assert_ready_eq!(second.poll(), 7);

        // The result that the first caller has not taken is not served to a later one.
        assert_ready_eq!(task::spawn(coalescer.run("key", || ready(8))).poll(), 8);
        if let Some(mut first) = first {
            assert_ready_eq!(first.poll(), 7);
        }
        assert_eq!(coalescer.in_flight(), 0);
    }
}

#[test]
fn the_execution_is_dropped_with_its_last_caller() {
    let coalescer = Coalescer::new();
    let (sender, receiver) = oneshot::channel();
    let mut first = task::spawn(coalescer.run("key", || async { receiver.await.unwrap() }));
    let mut second = task::spawn(coalescer.run("key", never_started));
    assert_pending!(first.poll());
    assert_pending!(second.poll());
    drop(second);
    assert!(!sender.is_closed());
    drop(first);
    assert!(sender.is_closed());
    assert_eq!(coalescer.in_flight(), 0);
}

#[test]
fn a_panic_reaches_each_caller_and_frees_the_key() {
    let coalescer = Coalescer::new();
    let (sender, receiver) = oneshot::channel::<u32>();
    let mut first = task::spawn(coalescer.run("key", || async { receiver.await.unwrap() }));
    let mut second = task::spawn(coalescer.run("key", never_started));
    assert_pending!(first.poll());
    assert_pending!(second.poll());
    drop(sender);
    assert!(catch_unwind(AssertUnwindSafe(|| first.poll())).is_err());
    assert_pending!(task::spawn(coalescer.run("key", pending)).poll());
    assert!(second.is_woken());
    assert!(catch_unwind(AssertUnwindSafe(|| second.poll())).is_err());
}

#[test]
fn callers_on_several_threads_miss_no_wake_up() {
    let coalescer = Coalescer::new();
    let yield_thrice = || {
        let mut polls = 0;
        poll_fn(move |context| {
            polls += 1;
            context.waker().wake_by_ref();
            if polls > 3 { Poll::Ready(polls) } else { Poll::Pending }
        })
    };
    std::thread::scope(|scope| {
        for _ in 0..4 {
            scope.spawn(|| {
                tokio_test::block_on(async {
                    for _ in 0..2_000 {
                        assert_eq!(coalescer.run("key", yield_thrice).await, 4);
                    }
                });
            });
        }
    });
    assert_eq!(coalescer.in_flight(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_timeout_inside_the_execution_ends_a_hang_although_calls_overlap() {
    let coalescer = Arc::new(Coalescer::new());
    let mut calls = Vec::new();
    for call in 0..4 {
        let coalescer = coalescer.clone();
        let fetch = async move {
            if call == 0 {
                pending::<()>().await;
            }
        };
        let execution = async move { tokio::time::timeout(SECOND, fetch).await.is_ok() };
        calls.push(tokio::spawn(async move { coalescer.run("key", || execution).await }));
        tokio::time::sleep(SECOND * 3 / 5).await;
    }
    for (call, succeeds) in calls.into_iter().zip([false, false, true, true]) {
        assert_eq!(call.await.unwrap(), succeeds);
    }
}
