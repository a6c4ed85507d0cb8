//! The correct applications pass, and their seeds replay.

use quorate_harness::{Harness, Machine};

use crate::apps::{NONE, bank, locks, scheduler};

/// A module with a quick test and a slow one. `QUORATE_SEEDS` lengthens the slow one.
macro_rules! passes {
    ($name:ident, $harness:expr) => {
        mod $name {
            use super::*;

            #[test]
            fn a_few_seeds_pass_and_replay() {
                assert_passes($harness.seeds(0..2).require_replay());
            }

            #[test]
            #[cfg_attr(debug_assertions, ignore = "simulation")]
            fn the_correct_application_passes() {
                assert_passes($harness.seeds(0..100));
            }
        }
    };
}

passes!(bank_service, bank::served::<NONE>());
passes!(bank_on_five_nodes, bank::direct::<NONE>().nodes(5));
passes!(lock_service, locks::harness::<NONE>());
passes!(scheduler_service, scheduler::served::<NONE>());
passes!(scheduler_upgrade, scheduler::served::<NONE>().upgrade_to(scheduler::next::<NONE>()));

pub(crate) fn assert_passes<S: Machine>(harness: Harness<S>) {
    let summary = harness.run().unwrap_or_else(|error| panic!("{error}"));
    println!("{summary:?}");
    assert!(summary.undecided * 100 <= summary.seeds, "{summary:?}");
}
