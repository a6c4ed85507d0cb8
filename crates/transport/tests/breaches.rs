//! The kit itself is tested: every planted breach is found by a case of the clause that it breaks, and by no
//! case of another.

use std::collections::BTreeSet;
use std::fmt::Write;

use crate::support::broken::{CALLS_MAX, Cluster, Sound};
use crate::support::plants::{self, Plant};
use quorate_transport::conformance;

/// Runs the kit over transports with the plants of some clauses, each on a paused clock of its own.
fn are_found(clauses: std::ops::RangeInclusive<u8>) {
    let mut wrong = String::new();
    for Plant { clause, name, make, calls_limit } in plants::all() {
        if !clauses.contains(&clause) {
            continue;
        }
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        let report = runtime.expect("a runtime can be made").block_on(async {
            conformance::run(|count| async move { Cluster::start(count, make, calls_limit) }).await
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
fn breaches_of_identity_and_bodies_are_found() {
    are_found(1..=3);
}

#[test]
fn breaches_of_delivery_are_found() {
    are_found(4..=6);
}

#[test]
fn breaches_of_bounds_are_found() {
    are_found(7..=8);
}

#[test]
fn breaches_of_calls_are_found() {
    are_found(9..=12);
}

#[test]
fn breaches_of_deadlines_and_ends_are_found() {
    are_found(13..=15);
}

#[test]
fn breaches_of_handlers_life_and_load_are_found() {
    are_found(16..=20);
}

#[test]
fn every_clause_has_a_case_and_a_plant() {
    let planted: BTreeSet<u8> = plants::all().iter().map(|plant| plant.clause).collect();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    let report = runtime.expect("a runtime can be made").block_on(async {
        conformance::run(
            |count| async move { Cluster::start(count, |_| std::sync::Arc::new(Sound), CALLS_MAX) },
        )
        .await
    });
    // Without a plant, the transport that the plants are put into keeps everything.
    assert!(report.outcomes().iter().all(conformance::CaseOutcome::is_kept), "{report}");
    let tried: BTreeSet<u8> = report.outcomes().iter().map(|outcome| outcome.clause).collect();
    let clauses: BTreeSet<u8> = (1..).take_while(|clause| conformance::clause(*clause).is_some()).collect();
    assert_eq!(planted, clauses);
    assert_eq!(tried, clauses);
}
