//! Raft's invariants, one per file. Each is checked after every event, with work only for what the
//! event changed.

mod answers_are_true;
mod answers_come_once;
mod committed_is_durable;
mod leader_completeness;
mod leases_are_exclusive;
mod log_matching;
mod nothing_correct_is_refused;
mod one_leader_a_term;
mod promises_are_durable;
mod reads_keep_their_level;
mod refused_changes_have_no_effect;
mod retention_is_bounded;
mod sessions_apply_once;
mod state_machine_safety;
mod time_moves_forward;
mod what_was_synced_survives;

use crate::raft::Host;
use quorate_sim::World;

/// Registers all invariants.
pub fn register(world: &mut World<Host>) {
    world.invariant("answers come once", answers_come_once::check());
    world.invariant("what was synced survives", what_was_synced_survives::check());
    world.invariant("one leader a term", one_leader_a_term::check());
    world.invariant("log matching", log_matching::check());
    world.invariant("committed is durable", committed_is_durable::check());
    world.invariant("leader completeness", leader_completeness::check());
    world.invariant("state machine safety", state_machine_safety::check());
    world.invariant("answers are true", answers_are_true::check());
    world.invariant("reads keep their level", reads_keep_their_level::check());
    world.invariant("leases are exclusive", leases_are_exclusive::check());
    world.invariant("sessions apply once", sessions_apply_once::check());
    world.invariant("time moves forward", time_moves_forward::check());
    world.invariant("retention is bounded", retention_is_bounded::check());
    world.invariant("promises are durable", promises_are_durable::check());
    world.invariant("refused changes have no effect", refused_changes_have_no_effect::check());
    world.invariant("nothing correct is refused", nothing_correct_is_refused::check());
}
