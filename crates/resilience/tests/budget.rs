//! The retry budget: its arithmetic, and that it can't be overdrawn.

use std::sync::Arc;
use std::time::Duration;

use proptest::prelude::*;
use quorate_core::Time;
use quorate_resilience::RetryBudget;
use quorate_resilience::retry::BudgetConfig;

fn budget(percent: u32, seconds: u64, reserve_per_second: u32) -> RetryBudget {
    let span = Duration::from_secs(seconds);
    RetryBudget::new(BudgetConfig { percent, span, reserve_per_second }).expect("the configuration is right")
}

fn at(millis: u64) -> Time {
    Time::from_millis(millis)
}

/// The number of retries that the budget covers after this many calls.
fn covered(budget: &RetryBudget, calls: u32) -> usize {
    (0..calls).for_each(|_| budget.deposit(at(1)));
    (0..100_000).filter(|_| budget.withdraw(at(1))).count()
}

#[test]
fn the_share_is_rounded_down_never_up() {
    for (percent, retries) in [
        (10, 1_000),
        (20, 2_000),
        (30, 3_000),
        (40, 4_000),
        (60, 6_000),
        (70, 7_000),
        (90, 9_000),
        (150, 15_000),
    ] {
        assert_eq!(covered(&budget(percent, 10, 0), 10_000), retries, "{percent} %");
    }
    assert_eq!(covered(&budget(300, 10, 0), 10_000), 30_000);
}

#[test]
fn the_arithmetic_is_that_of_finagle() {
    assert_eq!(covered(&budget(20, 10, 10), 0), 100, "the reserve of ten seconds");
    assert_eq!(covered(&budget(20, 10, 10), 100), 120);
    assert_eq!(covered(&budget(50, 1, 0), 100), 50);
    assert_eq!(covered(&budget(30, 10, 0), 100), 30);
    assert_eq!(covered(&budget(60, 10, 0), 100), 60);
    assert_eq!(covered(&budget(0, 60, 5), 100), 300);
    assert_eq!(covered(&budget(200, 1, 0), 100), 200);
    assert_eq!(covered(&budget(0, 10, 0), 100), 0, "nothing and no reserve is nothing");
}

#[test]
fn a_reserve_is_that_of_the_whole_span() {
    let span = Duration::from_millis(1_999);
    let config = BudgetConfig { percent: 0, span, reserve_per_second: 10 };
    let budget = RetryBudget::new(config).expect("the configuration is right");
    assert_eq!((0..100).filter(|_| budget.withdraw(at(1))).count(), 19);
}

#[test]
fn deposits_expire() {
    let budget = budget(100, 10, 0);
    (0..50).for_each(|_| budget.deposit(at(0)));
    (0..10).for_each(|_| budget.deposit(at(5_000)));
    assert_eq!(budget.balance(at(9_000)), 60);
    assert_eq!(budget.balance(at(10_000)), 10);
    assert_eq!(budget.balance(at(15_000)), 0);
    assert!(!budget.withdraw(at(15_000)));
    budget.deposit(at(1_000_000));
    assert_eq!(budget.balance(at(1_000_000)), 1, "after a long pause too");
}

#[test]
fn the_oldest_deposits_are_used_first() {
    let budget = budget(100, 10, 0);
    (0..10).for_each(|_| budget.deposit(at(0)));
    assert_eq!((0..10).filter(|_| budget.withdraw(at(0))).count(), 10);
    (0..10).for_each(|_| budget.deposit(at(9_000)));
    assert_eq!(budget.balance(at(10_500)), 10, "what was used can't expire again");
}

#[test]
fn the_reserve_comes_back() {
    let budget = budget(20, 10, 10);
    assert_eq!((0..1_000).filter(|_| budget.withdraw(at(0))).count(), 100);
    assert_eq!((0..1_000).filter(|_| budget.withdraw(at(1_000))).count(), 10);
}

#[test]
fn threads_together_never_overdraw() {
    for _ in 0..20 {
        let budget = Arc::new(budget(20, 10, 0));
        (0..500).for_each(|_| budget.deposit(at(1)));
        let drawn: usize = std::thread::scope(|scope| {
            let draw = || (0..100).filter(|_| budget.withdraw(at(2))).count();
            let threads: Vec<_> = (0..4).map(|_| scope.spawn(draw)).collect();
            threads.into_iter().map(|thread| thread.join().expect("it doesn't panic")).sum()
        });
        assert_eq!(drawn, 100);
    }
}

#[test]
fn a_backward_clock_step_counts_as_no_time() {
    let budget = budget(100, 10, 0);
    budget.deposit(at(100_000));
    assert!(budget.withdraw(at(91_000)) && !budget.withdraw(at(91_000)));
    budget.deposit(at(91_000));
    assert_eq!(budget.balance(at(109_000)), 1, "it was made at the newest time that was seen");
}

#[test]
fn a_heavily_used_budget_stays_exact() {
    // 1,000 retries a deposit: in millionths their sum passes 64 bits after 18 billion deposits.
    let budget = budget(100_000, 1, 0);
    for second in 1..=30_000_u64 {
        budget.deposit(at(second * 1_000));
        assert_eq!(budget.balance(at(second * 1_000)), 1_000, "after {second} s");
    }
}

#[test]
fn years_without_a_call_grant_nothing_and_stop_nothing() {
    let budget = budget(100, 1, 0);
    (0..10).for_each(|_| budget.deposit(at(4)));
    for years in [1_u64, 3, 50, 500] {
        let then = at(years * 365 * 24 * 3_600_000);
        assert!(!budget.withdraw(then), "{years} years");
        budget.deposit(then);
        assert!(budget.withdraw(then) && !budget.withdraw(then), "{years} years");
    }
    budget.deposit(Time::MAX);
    assert!(budget.withdraw(Time::MAX) && !budget.withdraw(Time::MAX));
}

/// A naive model that keeps each deposit with its slice and its remainder, in hundredths of a retry.
#[derive(Default)]
struct Oracle {
    newest: u64,
    gone_back: u64,
    deposits: std::collections::VecDeque<(u64, u64)>,
}

impl Oracle {
    fn advance(&mut self, millis: u64) {
        // Sixteen slices of 625 ms are 10 s. After a longer backward step, time resumes from the new value.
        let behind = (self.newest * 625).saturating_sub(millis + self.gone_back);
        self.gone_back += if behind > 10_000 { behind } else { 0 };
        self.newest = self.newest.max((millis + self.gone_back) / 625);
        let newest = self.newest;
        self.deposits.retain(|(slice, left)| slice + 16 > newest && *left > 0);
    }

    fn deposit(&mut self, millis: u64, percent: u32) {
        self.advance(millis);
        self.deposits.push_back((self.newest, percent.into()));
    }

    fn withdraw(&mut self, millis: u64) -> bool {
        self.advance(millis);
        if self.deposits.iter().map(|(_, left)| left).sum::<u64>() < 100 {
            return false;
        }
        let mut owed = 100;
        for (_, left) in &mut self.deposits {
            let taken = owed.min(*left);
            (owed, *left) = (owed - taken, *left - taken);
        }
        true
    }
}

proptest! {
    #[test]
    fn the_budget_covers_exactly_the_deposits_of_its_span(
        percent in 1_u32..300,
        steps in prop::collection::vec((0_u64..3_000, 0_u8..9), 1..400),
    ) {
        let (budget, mut oracle) = (budget(percent, 10, 0), Oracle::default());
        let mut now = 20_000_u64;
        for (step, what) in steps {
            match what {
                0..=2 => {
                    budget.deposit(at(now));
                    oracle.deposit(now, percent);
                }
                3..=5 => prop_assert_eq!(budget.withdraw(at(now)), oracle.withdraw(now), "at {}", now),
                6 => now += step,
                7 => now = now.saturating_sub(step * 3),
                _ => now += step * 7,
            }
        }
    }

    #[test]
    fn withdrawals_never_exceed_the_share_of_the_deposits_of_a_span(
        percent in 1_u32..300,
        steps in prop::collection::vec((0_u64..3_000, 0_u8..4), 1..400),
    ) {
        let budget = budget(percent, 10, 0);
        let (mut now, mut deposits, mut withdrawals) = (1_u64, Vec::new(), Vec::new());
        for (step, what) in steps {
            now += if what == 3 { step } else { 0 };
            if what == 0 {
                budget.deposit(at(now));
                deposits.push(now);
            } else if budget.withdraw(at(now)) {
                withdrawals.push(now);
            }
            // In any interval, the withdrawals are at most the deposits of that interval and of the span
            // before it.
            for from in withdrawals.iter().rev().take(20) {
                let used = withdrawals.iter().filter(|at| *at >= from).count();
                let made = deposits.iter().filter(|at| **at + 10_000 > *from).count();
                prop_assert!(used <= made * percent as usize / 100 + 1, "{used} of {made} from {from} to {now}");
            }
        }
    }
}

#[test]
fn a_budget_has_its_documented_size() {
    assert!(size_of::<RetryBudget>() < 1_000, "{}", size_of::<RetryBudget>());
}
