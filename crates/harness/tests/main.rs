//! The harness, tested with three small applications and bugs injected into them.
#![allow(clippy::unwrap_used, reason = "a failed step fails the test")]

mod apps;
mod correct;
mod injected;
mod reports;
mod settings;
mod shards;
mod tolerance;
mod upgrades;

use quorate_harness::{Error, Harness, Machine, Report};

/// The report of a test that must fail within its seeds.
fn failure<S: Machine>(harness: Harness<S>) -> Report {
    match harness.run() {
        Err(Error::Failed(report)) => *report,
        other => panic!("no seed failed: {other:?}"),
    }
}

/// Checks that the test fails with `property`, and that a short report has each of `words`.
fn assert_found<S: Machine>(harness: Harness<S>, property: &str, words: &[&str]) -> Report {
    let report = failure(harness);
    let text = report.to_string();
    println!("{text}");
    assert_eq!(report.property(), property);
    assert!(report.seed() < 200);
    // `check` adds the line of the timeline.
    assert!(text.lines().count() + 1 < 30);
    assert!(!text.contains("protocol 0x") && !text.contains("are in the timeline"));
    for word in words.iter().chain(&[&*format!("replay: QUORATE_SEED={} cargo test", report.seed())]) {
        assert!(text.contains(word), "the report lacks {word:?}");
    }
    report
}
