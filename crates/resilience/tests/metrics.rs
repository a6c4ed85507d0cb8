//! What a pipeline and a breaker show through the `metrics` facade.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use metrics::{
    Counter, CounterFn, Gauge, GaugeFn, Histogram, HistogramFn, Key, KeyName, Metadata, Recorder,
    SharedString, Unit, with_local_recorder,
};
use quorate_core::{Jitter, Outcome, Time};
use quorate_resilience::circuit_breaker::{BreakerConfig, Window};
use quorate_resilience::clock::{Clock, ManualClock};
use quorate_resilience::events::MetricsObserver;
use quorate_resilience::retry::{BudgetConfig, RetryConfig};
use quorate_resilience::{Breaker, Failure, Pipeline, Rate, RetryBudget, RetryPolicy, Stages, Verdict};

/// Everything that was recorded, by name and labels: sums of counters, values of gauges, and of histograms.
#[derive(Clone, Default)]
struct Seen(Arc<Mutex<BTreeMap<String, Vec<f64>>>>);

struct Handle(Seen, String);

impl Handle {
    fn change(&self, change: impl FnOnce(&mut Vec<f64>)) {
        change(self.0.0.lock().expect("nobody panics").entry(self.1.clone()).or_default());
    }
}

impl CounterFn for Handle {
    fn increment(&self, value: u64) {
        self.change(|seen| *seen = vec![seen.first().unwrap_or(&0.0) + value as f64]);
    }
    fn absolute(&self, value: u64) {
        self.change(|seen| *seen = vec![value as f64]);
    }
}

impl GaugeFn for Handle {
    fn increment(&self, _: f64) {
        panic!("gauges are set")
    }
    fn decrement(&self, _: f64) {
        panic!("gauges are set")
    }
    fn set(&self, value: f64) {
        self.change(|seen| *seen = vec![value]);
    }
}

impl HistogramFn for Handle {
    fn record(&self, value: f64) {
        self.change(|seen| seen.push(value));
    }
}

impl Seen {
    fn handle(&self, key: &Key) -> Arc<Handle> {
        let labels: Vec<_> = key.labels().map(|label| label.value().to_owned()).collect();
        let name = key.name().trim_start_matches("quorate_resilience_");
        Arc::new(Handle(self.clone(), format!("{name} {}", labels.join(" "))))
    }

    fn get(&self, name: &str) -> Vec<f64> {
        self.0.lock().expect("nobody panics").get(name).cloned().unwrap_or_default()
    }
}

impl Recorder for Seen {
    fn describe_counter(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_gauge(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn describe_histogram(&self, _: KeyName, _: Option<Unit>, _: SharedString) {}
    fn register_counter(&self, key: &Key, _: &Metadata<'_>) -> Counter {
        Counter::from_arc(self.handle(key))
    }
    fn register_gauge(&self, key: &Key, _: &Metadata<'_>) -> Gauge {
        Gauge::from_arc(self.handle(key))
    }
    fn register_histogram(&self, key: &Key, _: &Metadata<'_>) -> Histogram {
        Histogram::from_arc(self.handle(key))
    }
}

#[test]
fn each_call_is_counted_once_by_how_it_ended_with_what_it_took() {
    let seen = Seen::default();
    let clock = ManualClock::at(Time::from_millis(1_000_000));
    let config = BudgetConfig { percent: 100, reserve_per_second: 0, ..BudgetConfig::default() };
    let budget = Arc::new(RetryBudget::new(config).expect("it is right"));
    let observer =
        with_local_recorder(&seen, || Arc::new(MetricsObserver::new("users").with_budget(budget.clone())));
    let breaker = Arc::new(Breaker::new(BreakerConfig::default()).expect("it is right"));
    let config = RetryConfig { attempts: 9, jitter: Jitter::None, ..RetryConfig::default() };
    let retry = RetryPolicy::new(config).expect("it is right").with_budget(budget);
    let stages = Stages::new().retry(retry).breaker(breaker.clone()).observer(observer);
    let policy = Pipeline::new("users", clock.clone(), stages).expect("it makes sense");
    let judge = |result: &Result<u32, &str>| match result {
        Ok(_) => Verdict::Success,
        Err(_) => Verdict::Failure(Failure::new(Outcome::NotDone)),
    };
    let call = |fails: u32| {
        let op = |ctx: quorate_resilience::pipeline::CallContext| {
            clock.advance(Duration::from_millis(10));
            if ctx.attempt <= fails { Err("no") } else { Ok(1) }
        };
        policy.call_blocking_with(Default::default(), op, judge, |pause| clock.advance(pause))
    };
    assert!(call(0).is_ok() && call(1).is_ok());
    assert!(call(9).is_err());
    breaker.force_open(clock.now());
    assert!(call(0).is_err());
    for (name, wanted) in [
        ("calls_total users answered", vec![2.0]),
        ("calls_total users failed", vec![1.0]),
        ("calls_total users rejected", vec![1.0]),
        ("rejections_total users breaker_forced", vec![1.0]),
        ("attempts_failed_total users", vec![4.0]),
        ("retries_total users", vec![3.0]),
        ("retries_refused_total users", vec![1.0]),
        ("pause_seconds users", vec![0.05, 0.05, 0.1]),
        ("call_seconds users answered", vec![0.01, 0.07]),
        ("call_seconds users failed", vec![0.18]),
        ("call_seconds users rejected", vec![0.0]),
        ("budget_balance users", vec![0.0]),
        ("warnings_total users", vec![1.0]),
    ] {
        assert_eq!(seen.get(name), wanted, "{name}");
    }
}

#[test]
fn a_breakers_state_and_transitions_are_shown() {
    let seen = Seen::default();
    let listener = with_local_recorder(&seen, || MetricsObserver::breaker_listener("db"));
    let config = BreakerConfig {
        window: Window::Calls(1),
        minimum_calls: 1,
        probes: 1,
        jitter: Rate::ZERO,
        ..BreakerConfig::default()
    };
    let breaker = Breaker::new(config).expect("it is right").with_listener(listener);
    let mut now = Time::from_millis(1);
    let state = || seen.get("breaker_state db");
    breaker.acquire(now).expect("it is closed").failure(now);
    assert_eq!(state(), [2.0]);
    now += Duration::from_secs(60);
    let probe = breaker.acquire(now).expect("the break is over");
    assert_eq!(state(), [1.0]);
    probe.success(now);
    assert_eq!(state(), [0.0]);
    breaker.force_open(now);
    assert_eq!(state(), [3.0]);
    breaker.reset(now);
    assert_eq!(state(), [0.0]);
    assert_eq!(seen.get("breaker_transitions_total db closed"), [2.0]);
    assert_eq!(seen.get("breaker_transitions_total db open"), [1.0]);
    assert_eq!(seen.get("breaker_transitions_total db forced_open"), [1.0]);
}
