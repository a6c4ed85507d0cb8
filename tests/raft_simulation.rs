//! Raft under faults: every invariant checked after every event, and progress demanded once the faults end.
//!
//! `QUORATE_SEEDS=0..10000 cargo test --release -p quorate-tests --test integration raft_simulation::` runs
//! many more seeds; `QUORATE_SEED=17 cargo test …` replays one.

use quorate_sim::{Run, Seeds, Violation, World};
use quorate_tests::invariants;
use quorate_tests::raft::{Host, Totals, operate, simulate};

fn scenario(run: &mut Run) -> Result<(), Violation> {
    simulate(run, invariants::register)
}

type Scenario = fn(&mut Run, &dyn Fn(&mut World<Host>)) -> Result<(), Violation>;

/// Runs the seeds and prints their totals. In 300 seeds or more, everything in `expected` must have happened.
fn check(replay: &str, scenario: Scenario, expected: &[&str]) {
    let (seeds, totals) =
        (Seeds::from_env(0..300, replay).expect("the seed variables are valid"), Totals::default());
    seeds.check(|run| {
        scenario(run, &|world| {
            invariants::register(world);
            totals.watch(world);
        })
    });
    print!("{totals}");
    if seeds.range().end - seeds.range().start >= 300 {
        let missing: Vec<_> = expected.iter().filter(|name| totals.get(name) == 0).collect();
        assert!(missing.is_empty(), "no run had {missing:?}");
    }
}

const EXPECTED: &[&str] = &[
    "reads under a lease",
    "sequential reads",
    "local reads",
    "foreign tokens refused",
    "whole snapshots installed",
    "streamed snapshots installed",
    "crashes during a transfer",
    "transfers resumed after a restart",
    "compactions",
    "databases resumed",
    "databases synced for compaction",
    "retries that got the first answer",
    "commands of expired sessions",
    "commands with a time",
    "nodes fell asleep",
    "nodes woke",
    "migrations",
    "migrations tried",
    "commands refused for their version",
    "digests computed",
];

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn raft_keeps_its_invariants_under_faults() {
    check(REPLAY, |run, invariants| simulate(run, invariants), EXPECTED);
    // A node crashes during dozens of snapshots in a row.
    Seeds::exactly(58_190..58_191, REPLAY).check(scenario);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn raft_survives_operator_actions() {
    let replay = "cargo test --release -p quorate-tests --test integration raft_survives";
    check(replay, |run, invariants| operate(run, invariants), EXPECTED);
    // A removed node raises the term without PreVote; a node is demoted before it hears of the upgrade; the
    // address of a refused change shows in the member list; a node answers in the step in which it crashes.
    for seed in [748, 34_351, 22_591, 71_168] {
        Seeds::exactly(seed..seed + 1, replay).check(|run| operate(run, invariants::register));
    }
}

/// A seed gives the same trace on each run and on every machine.
#[test]
#[cfg_attr(debug_assertions, ignore = "simulation")]
fn a_thousand_seeds_replay_exactly() {
    Seeds::from_env(0..1_000, REPLAY_TWICE).unwrap().check_twice(scenario);
}

/// Removing tasks in shrinking must not make a run fail: a removed request is not in the history.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn passing_seeds_also_pass_with_any_tasks_removed() {
    for seed in 0..6 {
        let only = Seeds::exactly(seed..seed + 1, REPLAY);
        let passes_without = |tasks: String| {
            let reduction = format!("without-tasks={tasks}").parse().unwrap();
            only.clone().with_reduction(reduction).run(scenario).unwrap();
        };
        passes_without("0-100000".into());
        passes_without("100-100000".into());
        // The last requests go to the quiet cluster. Remove them one at a time.
        let tasks = tasks(seed);
        (tasks.saturating_sub(10)..tasks).for_each(|last| passes_without(last.to_string()));
    }
}

/// How many tasks a seed has.
fn tasks(seed: u64) -> u64 {
    let fails = |run: &mut Run| scenario(run).and(Err(Violation::new("enough", "")));
    let failure = Seeds::exactly(seed..seed + 1, REPLAY).with_shrink_runs(0).run(fails);
    failure.expect_err("it says that it fails").tasks
}

/// These hashes pin the traces. An unintended change means that a run took another course, on this machine or
/// another.
#[test]
fn golden_hashes_hold() {
    let hash = |seed| Seeds::exactly(seed..seed + 1, REPLAY).run(scenario).unwrap().hash;
    let hashes: Vec<String> = (0..GOLDEN.len() as u64).map(|seed| format!("{:016x}", hash(seed))).collect();
    assert_eq!(hashes, GOLDEN);
}

const GOLDEN: [&str; 4] = ["bb61639d7994ae4d", "2fa79395c7b7cf09", "8a5c7d42c89782a2", "70bfcf8a54d941d3"];
const REPLAY: &str = "cargo test --release -p quorate-tests --test integration raft_simulation::raft_keeps";
const REPLAY_TWICE: &str =
    "cargo test --release -p quorate-tests --test integration raft_simulation::a_thousand";
