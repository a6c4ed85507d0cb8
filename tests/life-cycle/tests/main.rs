//! Takes an application with each kind of service through the events of a year in production. See README.md.

#![allow(clippy::unwrap_used, missing_docs)]

mod backups;
mod events;
mod observer;
mod restores;
mod status;
mod world;

use std::collections::BTreeSet;
use std::sync::Mutex;
use std::thread;

use quorate::core::Rng;
use quorate::driver::simulation;
use quorate::sim::Seeds;
use quorate_life_cycle::Violation;

use crate::events::Event;
use crate::world::{StoreStage, World};

/// Composes events, so that each meets what the earlier ones have left behind.
#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn random_events_keep_the_properties() {
    let seeds = Seeds::from_env(0..8, "").unwrap().range();
    let seeds = Mutex::new(seeds);
    let failures = Mutex::new(Vec::new());
    // One sequence takes as long as several other tests, so the seeds share the cores.
    thread::scope(|scope| {
        for _ in 0..thread::available_parallelism().unwrap().get() {
            scope.spawn(|| {
                let next_seed = || seeds.lock().unwrap().next();
                while let Some(seed) = next_seed() {
                    let failure = run(seed, 3, &random_events(seed)).err();
                    failures.lock().unwrap().extend(failure);
                }
            });
        }
    });
    let failures = failures.into_inner().unwrap();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn random_events(seed: u64) -> Vec<Event> {
    let mut rng = Rng::from_seed(seed);
    (0..EVENTS_FOR_EACH_SEED).map(|_| events::ALL[rng.index(events::ALL.len())]).collect()
}

/// Runs one event on a cluster that starts with `nodes` nodes. A build with debug assertions takes only the
/// first of the seeds.
fn check(nodes: usize, event: Event) {
    let count_max = if cfg!(debug_assertions) { 1 } else { usize::MAX };
    for seed in Seeds::from_env(0..1, "").unwrap().range().take(count_max) {
        if let Err(report) = run(seed, nodes, &[event]) {
            panic!("{report}");
        }
    }
}

/// Ends at the first event that breaks a property, and returns a report.
fn run(seed: u64, nodes: usize, events: &[Event]) -> Result<(), String> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    runtime.block_on(async {
        let _simulation = simulation::enter(seed);
        let _log = std::env::var_os("QUORATE_LOG").map(|_| world::log_to_stdout());
        let names = Vec::from_iter(events.iter().map(|event| event.name));
        let heading = format!("seed {seed} fails, with the events {names:?}");
        let store = if names == [events::ADDED_STORE.name] { StoreStage::Absent } else { StoreStage::Used };
        let mut world =
            World::start(seed, nodes, store).await.map_err(|error| format!("{heading}: {error}"))?;
        let mut report = Ok(());
        for event in events {
            let mut violations = world.go_through(event).await;
            if violations.is_empty() {
                violations = status::let_timers_run_out(&mut world).await;
            }
            if !violations.is_empty() {
                report = Err(format!("{heading}, in `{}`:\n{}", event.name, summary(&violations)));
                break;
            }
        }
        world.shut_down().await;
        report
    })
}

/// The first violation of each property by each subject.
fn summary(violations: &[Violation]) -> String {
    let mut seen = BTreeSet::new();
    let first = violations.iter().filter(|it| seen.insert((&it.subject, it.property)));
    let lines = Vec::from_iter(first.map(|violation| format!("  violated  {violation}\n")));
    format!("{}  {} violations in all", lines.concat(), violations.len())
}

const EVENTS_FOR_EACH_SEED: usize = 3;
