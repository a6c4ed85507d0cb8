//! Tests of the conformance kit: each injected bug fails a case of the clause that it violates, and no other
//! clause.

use std::collections::BTreeSet;
use std::fmt::Write;

use crate::support::broken::{BrokenCluster, CALLS_MAX, Sound};
use crate::support::plants::{self, Plant};
use quorate_transport::conformance::{self, Revision};

/// Runs the kit on transports with the injected bugs of these clauses, each on its own paused clock.
fn are_found(clauses: std::ops::RangeInclusive<u8>) {
    let mut wrong = String::new();
    for Plant { clause, name, make, calls_limit } in plants::all() {
        if !clauses.contains(&clause) {
            continue;
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        let revision = if clause <= 20 { Revision::V1 } else { Revision::V2 };
        let report = runtime.expect("a runtime can be made").block_on(async {
            let start = |count| async move { BrokenCluster::start(count, make, calls_limit) };
            conformance::run_revision(revision, start).await
        });
        if report.broken_clauses() != BTreeSet::from([clause]) {
            let _ = writeln!(wrong, "a transport that {name} should break clause {clause} alone:");
            for outcome in report.breaches() {
                let breach = outcome.breach.as_deref().unwrap_or_default();
                let _ = writeln!(wrong, "    clause {}: {}: {breach}", outcome.clause, outcome.name);
            }
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
}

#[test]
fn identity_and_body_bugs_are_caught() {
    are_found(1..=3);
}

#[test]
fn delivery_bugs_are_caught() {
    are_found(4..=6);
}

#[test]
fn queue_limit_bugs_are_caught() {
    are_found(7..=8);
}

#[test]
fn call_bugs_are_caught() {
    are_found(9..=12);
}

#[test]
fn deadline_and_cancellation_bugs_are_caught() {
    are_found(13..=15);
}

#[test]
fn handler_reconnection_and_overload_bugs_are_caught() {
    are_found(16..=20);
}

#[test]
fn address_and_throughput_bugs_are_caught() {
    are_found(21..=23);
}

#[test]
fn every_clause_has_a_case_and_an_injected_bug() {
    let planted: BTreeSet<u8> = plants::all().iter().map(|plant| plant.clause).collect();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    let report = runtime.expect("a runtime can be made").block_on(async {
        conformance::run_revision(Revision::V2, |count| async move {
            BrokenCluster::start(count, |_| std::sync::Arc::new(Sound), CALLS_MAX)
        })
        .await
    });
    // Without an injected bug, the base transport passes all cases.
    assert!(report.outcomes().iter().all(conformance::CaseOutcome::is_kept), "{report}");
    let tried: BTreeSet<u8> = report.outcomes().iter().map(|outcome| outcome.clause).collect();
    let clauses: BTreeSet<u8> = (1..).take_while(|clause| Revision::V2.clause(*clause).is_some()).collect();
    assert_eq!(planted, clauses);
    assert_eq!(tried, clauses);
}
