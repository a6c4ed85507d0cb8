//! Each injected bug is found within 200 seeds, and explained in under 30 lines.

use crate::apps::{NONE, bank, locks, scheduler};
use crate::assert_found;

const LINEARIZABLE: &str = "the history is linearizable";
const SNAPSHOTS: &str = "a snapshot restores the same state";

#[test]
fn a_transfer_to_oneself_that_mints_money() {
    let harness = bank::direct::<{ bank::SELF_TRANSFER_MINTS }>();
    let report =
        assert_found(harness, "money is conserved", &["to 1:", "before: Bank", "after:  Bank", "via node"]);
    assert!(report.replays());
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_retry_without_a_session() {
    let harness = bank::served::<{ bank::RETRY_WITHOUT_SESSION }>();
    assert!(assert_found(harness, LINEARIZABLE, &["was applied twice", "via node"]).replays());
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_stale_local_read() {
    let words =
        ["lets Balance(", "committed before the call:", "\n> ", ": query Balance(", "call Service::query"];
    assert!(assert_found(bank::served::<{ bank::LOCAL_READ }>(), LINEARIZABLE, &words).replays());
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_timeout_that_is_reported_as_not_done() {
    let harness = bank::served::<{ bank::TIMEOUT_IS_NOT_DONE }>();
    assert!(assert_found(harness, LINEARIZABLE, &["failed as not done, but was applied"]).replays());
}

#[test]
fn the_system_clock_in_apply() {
    let words = ["a clock", "expires_ms", "does not replay exactly", "first differ here"];
    assert!(!assert_found(locks::harness::<{ locks::SYSTEM_CLOCK }>(), "replicas agree", &words).replays());
}

#[test]
fn a_field_that_is_left_out_of_the_snapshot() {
    let harness = locks::harness::<{ locks::SNAPSHOT_OMITS_A_FIELD }>();
    assert_found(harness, SNAPSHOTS, &["to 1:", "Acquire", "last_token: 0 }"]);
}

#[test]
fn a_field_that_serde_skips() {
    assert_found(
        scheduler::direct::<{ scheduler::SKIPPED_FIELD }>(),
        SNAPSHOTS,
        &["next_job: 1 }", "next_job: 0 }"],
    );
}

#[test]
fn a_restore_that_keeps_old_entries() {
    assert_found(locks::harness::<{ locks::RESTORE_MERGES }>(), SNAPSHOTS, &["original:", "restored:"]);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn hash_order_in_apply() {
    let harness = scheduler::direct::<{ scheduler::HASH_ORDER }>();
    assert_found(harness, "replicas agree", &["Claim", "hash order"]);
}

#[test]
fn a_panic_in_a_spawned_task() {
    let harness = scheduler::served::<{ scheduler::TASK_UNWRAPS }>();
    assert!(assert_found(harness, "nothing panics", &["some job is running", "scheduler.rs:"]).replays());
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn an_upgrade_that_changes_apply_without_a_version() {
    let harness =
        scheduler::direct::<NONE>().upgrade_to(scheduler::next::<{ scheduler::UNVERSIONED_CHANGE }>());
    assert_found(harness, "replicas agree", &["(old version)", "the new version:", "apply it alike"]);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn an_upgrade_that_adds_a_command_without_a_version() {
    let harness =
        scheduler::direct::<NONE>().upgrade_to(scheduler::next::<{ scheduler::UNVERSIONED_COMMAND }>());
    assert_found(harness, "nodes keep running", &["CancelAll", "restarts on the new version"]);
}

#[test]
fn a_batch_that_is_answered_in_reverse() {
    let harness = locks::harness::<{ locks::REVERSED_BATCH }>();
    assert_found(harness, "a batch equals its commands", &["to 2:", "alone:", "in the batch:"]);
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn a_handler_that_hangs_after_an_error() {
    assert_found(
        bank::served::<{ bank::HANGS_AFTER_AN_ERROR }>(),
        "the service answers",
        &["handles Transfer", "allow_waiting"],
    );
}

#[test]
fn a_panic_in_a_handler() {
    let words = ["too much, at ", "bank.rs:", "handles Transfer {"];
    assert_found(bank::served::<{ bank::HANDLER_PANICS }>(), "nothing panics", &words);
}
