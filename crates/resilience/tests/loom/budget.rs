//! Budgets, and quantiles of what calls take.

use std::time::Duration;

use loom::sync::Arc;
use loom::thread;
use quorate_core::Time;
use quorate_resilience::retry::{BudgetConfig, ThrottleBudget, TokenBudget, TokenConfig};
use quorate_resilience::{Quantile, Rate, RetryBudget};

use super::at;

#[test]
fn two_threads_throttle_to_the_token() {
    loom::model(|| {
        let budget = Arc::new(ThrottleBudget::new(2, 500).expect("both are in range"));
        let other = {
            let budget = budget.clone();
            thread::spawn(move || budget.failure())
        };
        budget.failure();
        budget.success();
        other.join().expect("it doesn't panic");
        // A success adds nothing to a full budget. Here a token had already been taken.
        assert_eq!((budget.tokens(), budget.allows()), (500, false));
    });
}

#[test]
fn a_quantile_forgets_the_past_whoever_clears_it() {
    loom::model(|| {
        let quantile = Arc::new(Quantile::new(Rate::ALL, Duration::from_secs(1)).expect("in range"));
        (0..2).for_each(|_| quantile.record(at(0), Duration::from_micros(2)));
        assert_eq!(quantile.get(at(0)), Some(Duration::from_micros(2)));
        let other = {
            let quantile = quantile.clone();
            thread::spawn(move || quantile.record(at(5_000), Duration::from_micros(1)))
        };
        quantile.record(at(5_000), Duration::from_micros(1));
        other.join().expect("it doesn't panic");
        // A sample may be lost to a concurrent clear, which leaves too few samples.
        let value = quantile.get(at(5_500));
        assert!(value.is_none() || value == Some(Duration::from_micros(1)), "{value:?}");
    });
}

/// A budget of one retry a call over a second, in two slices (under loom), with ten deposits in the fifth.
fn ten_deposits() -> Arc<RetryBudget> {
    let span = Duration::from_secs(1);
    let config = BudgetConfig { percent: 100, span, reserve_per_second: 0 };
    let budget = RetryBudget::new(config).expect("the configuration is right");
    (0..10).for_each(|_| budget.deposit(slice(4)));
    Arc::new(budget)
}

fn slice(number: u64) -> Time {
    Time::from_nanos(number * 500_000_000 + 1)
}

#[test]
fn two_threads_never_overdraw_a_budget_and_use_it_up() {
    loom::model(|| {
        let config = BudgetConfig { percent: 100, reserve_per_second: 0, ..BudgetConfig::default() };
        let budget = Arc::new(RetryBudget::new(config).expect("the configuration is right"));
        budget.deposit(at(5));
        let other = {
            let budget = budget.clone();
            thread::spawn(move || {
                budget.deposit(at(5));
                budget.withdraw(at(5))
            })
        };
        let here = (0..2).filter(|_| budget.withdraw(at(5))).count();
        let drawn = here + usize::from(other.join().expect("it doesn't panic"));
        assert!((1..=2).contains(&drawn), "{drawn} of two deposits");
        assert_eq!(drawn as u64 + budget.balance(at(5)), 2, "what wasn't drawn is there");
    });
}

#[test]
fn a_new_slice_wipes_no_balance_and_refuses_nothing_that_is_covered() {
    loom::model(|| {
        let budget = ten_deposits();
        let other = {
            let budget = budget.clone();
            thread::spawn(move || (0..2).for_each(|_| budget.deposit(slice(5))))
        };
        assert!(budget.withdraw(slice(4)), "ten deposits are there");
        other.join().expect("it doesn't panic");
        assert_eq!(budget.balance(slice(5)), 11, "twelve deposits, one withdrawal");
    });
}

#[test]
fn deposits_that_expired_long_ago_pay_for_nothing_while_threads_find_that_out() {
    loom::model(|| {
        let budget = ten_deposits();
        let other = {
            let budget = budget.clone();
            thread::spawn(move || budget.withdraw(slice(1_000)))
        };
        let here = budget.withdraw(slice(1_000));
        assert!(!here && !other.join().expect("it doesn't panic"));
    });
}

#[test]
fn a_deposit_in_a_new_slice_survives_a_late_rotation() {
    loom::model(|| {
        let budget = ten_deposits();
        let other = {
            let budget = budget.clone();
            thread::spawn(move || budget.deposit(slice(100)))
        };
        budget.deposit(slice(101));
        other.join().expect("it doesn't panic");
        assert_eq!(budget.balance(slice(101)), 2, "both of the new, and none of the ten");
    });
}

#[test]
fn two_threads_never_overdraw_tokens() {
    loom::model(|| {
        let config = TokenConfig { capacity: 10, ..TokenConfig::default() };
        let budget = Arc::new(TokenBudget::new(config).expect("the configuration is right"));
        let other = {
            let budget = budget.clone();
            thread::spawn(move || (0..2).filter(|_| budget.withdraw().is_some()).count())
        };
        let here = (0..2).filter(|_| budget.withdraw().is_some()).count();
        assert_eq!((here + other.join().expect("it doesn't panic"), budget.tokens()), (2, 0));
    });
}
