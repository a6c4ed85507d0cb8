//! Budgets of tokens and live quantiles against naive ones, by clocks that stand still, jump and go back.

use std::time::Duration;

use proptest::prelude::*;
use quorate_core::Time;
use quorate_resilience::retry::{ThrottleBudget, TokenBudget, TokenConfig};
use quorate_resilience::{Quantile, Rate};

proptest! {
    #[test]
    fn a_throttle_counts_thousandths_from_none_to_all(
        most in 1_u32..20,
        ratio in 1_u32..3_000,
        endings in prop::collection::vec(any::<bool>(), 1..300),
    ) {
        let budget = ThrottleBudget::new(most, ratio).expect("both are in range");
        let all = i64::from(most) * 1_000;
        let mut tokens = all;
        for good in endings {
            if good { budget.success() } else { budget.failure() }
            tokens = (tokens + if good { i64::from(ratio) } else { -1_000 }).clamp(0, all);
            prop_assert_eq!((i64::from(budget.tokens()), budget.allows()), (tokens, 2 * tokens > all));
        }
    }

    #[test]
    fn tokens_are_taken_whole_and_given_back_up_to_the_capacity(
        capacity in 1_u32..60,
        (retry_cost, timeout_cost, first_try) in (1_u32..20, 1_u32..20, 0_u32..9),
        steps in prop::collection::vec(0_u8..4, 1..300),
    ) {
        let config = TokenConfig { capacity, retry_cost, load_cost: retry_cost, timeout_cost, first_try };
        let budget = TokenBudget::new(config).expect("it is in range");
        let (mut tokens, mut paid) = (capacity, Vec::new());
        for step in steps {
            match step {
                0 | 1 => {
                    let cost = if step == 0 { retry_cost } else { timeout_cost };
                    let charge = if step == 0 { budget.withdraw() } else { budget.withdraw_after_timeout() };
                    prop_assert_eq!(charge.is_some(), tokens >= cost);
                    if let Some(charge) = charge {
                        tokens -= cost;
                        paid.push((charge, cost));
                    }
                }
                2 => {
                    budget.succeeded(None);
                    tokens = (tokens + first_try).min(capacity);
                }
                _ => if let Some((charge, cost)) = paid.pop() {
                    budget.succeeded(Some(charge));
                    tokens = (tokens + cost).min(capacity);
                },
            }
            prop_assert_eq!(budget.tokens(), tokens);
        }
    }

    #[test]
    fn a_quantile_is_that_of_this_span_and_the_one_before(
        percent in 1_u32..=100,
        records in prop::collection::vec((1_u64..1_000_000, 0_u8..12, 0_u64..4_000), 20..300),
    ) {
        const SPAN: u64 = 10_000;
        let quantile = Quantile::new(Rate::percent(percent), Duration::from_millis(SPAN)).expect("in range");
        let (mut now, mut newest, mut gone_back, mut kept) = (50_000_u64, 0, 0, Vec::new());
        for (micros, kind, step) in records {
            match kind {
                0..=7 => {}
                8 => now += step,
                9 => now += 10 * step,
                _ => now = now.saturating_sub(5 * step),
            }
            // A backward step counts as no time. After one longer than a span, time resumes from the new
            // value.
            let behind = (newest / SPAN * SPAN).saturating_sub(now + gone_back);
            gone_back += if behind > SPAN { behind } else { 0 };
            newest = newest.max(now + gone_back);
            quantile.record(Time::from_millis(now), Duration::from_micros(micros));
            kept.push((newest / SPAN, micros));
            if kind == 11 {
                // The value is recomputed within a sixteenth of the span.
                newest += SPAN / 16 + 1;
                now = newest - gone_back;
                let value = quantile.get(Time::from_millis(now));
                let mut within: Vec<u64> =
                    kept.iter().filter(|(span, _)| span + 1 >= newest / SPAN).map(|(_, micros)| *micros).collect();
                within.sort();
                if within.len() < 20 {
                    prop_assert_eq!(value, None);
                } else {
                    let rank = (within.len() * percent as usize).div_ceil(100).max(1);
                    let exact = Duration::from_micros(within[rank - 1]);
                    let value = value.expect("20 are enough");
                    let above = exact + exact / 32 + Duration::from_micros(1);
                    prop_assert!(exact <= value && value <= above, "{exact:?} {value:?} of {}", within.len());
                }
            }
        }
    }
}
