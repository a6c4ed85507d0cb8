//! Generates pairs of types, and runs commands, calls and updates of each pair through a cluster in which one
//! node has the new type.
//!
//! No case may stop a node, make replicas differ, or lose a value that was read back. A refusal is right only
//! if the old type cannot read the value, or if an update has no place for a field. Raft's `generated_types`
//! does the same for the type of a state.
#![expect(clippy::unwrap_used, reason = "a test that cannot go on stops where it stands")]

mod calls;
mod case;
mod commands;
mod types;
mod updates;

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt::Debug;

use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

use self::case::{Case, cases};

/// Runs `count` cases, or `PROPTEST_CASES`. Returns the ways in which they have ended.
fn run<End: Ord + Debug>(count: u32, check: impl AsyncFn(&Case) -> End) -> BTreeSet<End> {
    let mut config = Config { failure_persistence: None, max_shrink_iters: 64, ..Config::default() };
    if std::env::var_os("PROPTEST_CASES").is_none() {
        config.cases = count;
    }
    let ends = RefCell::new(BTreeSet::new());
    let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
    let result = runner.run(&cases(), |case| {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        types::define(&case);
        let end = runtime.block_on(check(&case));
        ends.borrow_mut().insert(end);
        Ok(())
    });
    result.unwrap();
    ends.into_inner()
}
