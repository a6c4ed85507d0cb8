//! Golden scripts: step-by-step transcripts of a cluster of engines, in format 2.1.
//!
//! A script in `tests/scripts` is a list of commands, each after `> ` and followed by its output. Run with
//! `QUORATE_ACCEPT=1` to record the current output, and then review the diff.
//!
//! | command | meaning |
//! |---|---|
//! | `cluster 3 [key=value …]` | bootstraps a cluster; keys are those of [`script::options`] |
//! | `timeout 1` | advances to the election timeout of node 1 and fires its timer |
//! | `run 100` | advances this many milliseconds, with all messages delivered at once; heartbeats are not shown |
//! | `deliver [1>2 \| >2 \| 1>]` | delivers the messages in flight, in order, to, from or between nodes |
//! | `drop …`, `double …` | drops or duplicates such messages |
//! | `cut 1> >1`, `mend` | drops such messages on delivery, until `mend` heals all links |
//! | `persisted 1` | syncs all that node 1 has written, and notifies it |
//! | `settle [1 2]` | delivers and syncs until nothing is left, among those nodes alone if they are named |
//! | `propose 1 x`, `read 1` | a client asks node 1 |
//! | `crash 1`, `restart 1` | a node loses what it did not sync, and starts again |
//! | `status` | prints the state of all nodes |
//! | `quiet …` | runs the command, and prints the state of all nodes instead of its events |
//!
//! The election timeout is 300 ms for node 1, 400 ms for node 2 and 500 ms for node 3. Entries are applied,
//! loaded and snapshotted as soon as a core asks. The engine's control messages, such as hellos, arrive at
//! once unless their link is cut, and are not shown.

mod script;

use script::run;

#[test]
fn a_cluster_elects_a_leader() {
    run("election");
}

#[test]
fn a_node_that_was_cut_off_does_not_disturb_a_leader() {
    run("pre_vote");
}

#[test]
fn entries_reach_a_quorum_and_are_applied_everywhere() {
    run("replication");
}

#[test]
fn a_conflict_is_found_in_one_exchange_per_term() {
    run("conflict");
}

#[test]
fn an_old_term_is_committed_only_with_the_new_one() {
    run("commit_of_old_term");
}

#[test]
fn a_follower_that_is_too_far_behind_gets_a_snapshot() {
    run("snapshot");
}

#[test]
fn a_read_waits_for_a_quorum_to_confirm_the_leader() {
    run("read_index");
}

#[test]
fn a_follower_forwards_a_proposal_and_answers_from_its_log() {
    run("forwarding");
}

#[test]
fn nothing_is_acknowledged_before_it_is_durable() {
    run("durability");
}

#[test]
fn a_leader_that_hears_no_quorum_steps_down() {
    run("check_quorum");
}

#[test]
fn a_late_append_truncates_nothing() {
    run("stale_append");
}
