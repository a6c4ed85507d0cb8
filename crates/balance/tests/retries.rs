//! The retry engine, without connections.

#![expect(clippy::unwrap_used, reason = "a test helper panics as its test would")]

use std::time::Duration;

use quorate_balance::retry::{BudgetConfig, Failure, Outcome, Retrier};
use quorate_balance::{Balancer, Policy, Tried};
use tokio::time::Instant;

/// What a request meets on a backend that is being killed.
#[derive(Clone, Copy, Debug)]
enum Dying {
    Refuses,
    BreaksNew,
    BreaksReusedThenRefuses,
    /// The process has closed its connections, but not yet its listener.
    BreaksReusedThenNew,
}

const DYING: [Dying; 4] =
    [Dying::Refuses, Dying::BreaksNew, Dying::BreaksReusedThenRefuses, Dying::BreaksReusedThenNew];

/// The course of one idempotent request.
struct Course {
    /// The backend of each attempt.
    backends: Vec<String>,
    /// How often the request may have reached a server.
    sends: usize,
}

fn retriers(backends: usize, attempts: u32) -> [Retrier<String>; 2] {
    let new = || {
        let balancer = Balancer::new(Policy::RoundRobin).unwrap();
        balancer.update((0..backends).map(|index| format!("backend-{index}:80"))).unwrap();
        Retrier::new(balancer, attempts, BudgetConfig::default()).unwrap()
    };
    [new(), new().for_proxy()]
}

/// Fails one attempt for each of `faults`. If the request goes on, the next attempt succeeds.
async fn send(retrier: &Retrier<String>, faults: &[Dying]) -> Course {
    let deadline = Instant::now() + Duration::from_secs(60);
    let mut course = Course { backends: Vec::new(), sends: 0 };
    let mut retries = retrier.begin(Tried::new());
    for fault in faults {
        let mut pick = retries.pick().unwrap();
        course.backends.push(pick.name().to_owned());
        let is_reused = matches!(fault, Dying::BreaksReusedThenRefuses | Dying::BreaksReusedThenNew);
        let is_refused = matches!(fault, Dying::Refuses | Dying::BreaksReusedThenRefuses);
        course.sends += usize::from(is_reused);
        let mut failure = Failure::new(Outcome::Unknown);
        if !is_reused || retries.record_stale(&mut pick, true) {
            if is_refused {
                failure = Failure::new(Outcome::NotDone);
            }
            course.sends += usize::from(!is_refused);
            retries.record_failure(&mut pick, failure);
        }
        if retries.retry(failure, true, deadline).await.is_err() {
            return course;
        }
    }
    course.backends.push(retries.pick().unwrap().name().to_owned());
    course
}

async fn reaches_the_survivor(faults: &[Dying]) {
    let backends = faults.len() + 1;
    for retrier in retriers(backends, backends as u32) {
        let mut tried = send(&retrier, faults).await.backends;
        tried.sort();
        tried.dedup();
        assert_eq!(tried.len(), backends, "{faults:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn two_attempts_reach_the_second_backend_when_one_dies() {
    for fault in DYING {
        reaches_the_survivor(&[fault]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn three_attempts_reach_the_third_backend_when_two_die() {
    for first in DYING {
        for second in DYING {
            reaches_the_survivor(&[first, second]).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_request_that_breaks_each_connection_exceeds_the_limit_once_and_only_for_an_untried_backend() {
    for (backends, sends) in [(1, 3), (2, 3), (3, 4), (10, 4)] {
        for retrier in retriers(backends, 3) {
            let course = send(&retrier, &[Dying::BreaksReusedThenNew; 10]).await;
            assert_eq!(course.sends, sends, "{backends} backends");
        }
    }
}
