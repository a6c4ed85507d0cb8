//! Starts an `Engine` for the tests that drive one by hand.

use bytes::Bytes;
use quorate_core::{BootId, Time};
use quorate_raft::config::Draws;
use quorate_raft::engine::{Applier, Engine, Snapshots};
use quorate_raft::state_machine::RestoreError;
use quorate_raft::storage::{Memory, Recovered};
use quorate_raft::{Config, StateMachine};

/// The engine gets a state machine without state, and the test applies the entries itself. The node's ID is its
/// random seed.
pub(crate) fn start(config: Config, recovered: Recovered, boot: BootId, now: Time) -> (Engine, Snapshots) {
    let draws = Draws { boot, seed: config.node.get() };
    start_with(config, recovered, draws, now)
}

pub(crate) fn start_with(
    config: Config,
    recovered: Recovered,
    draws: Draws,
    now: Time,
) -> (Engine, Snapshots) {
    let mut applier = Applier::new(Stateless).expect("there is no state to load");
    Engine::new(config, recovered, &Memory::new(0), &mut applier, draws, now).expect("a node starts")
}

/// Whether the node knows that its cluster has committed format 2.1.
pub(crate) fn is_in_current_format(engine: &Engine) -> bool {
    let status = engine.status();
    (status.format_version, status.format_revision) == (2, 1)
}

struct Stateless;

impl StateMachine for Stateless {
    type Command = Bytes;
    type Response = Bytes;

    fn apply(&mut self, batch: Vec<Bytes>) -> Vec<Bytes> {
        batch
    }

    fn snapshot(&self) -> Bytes {
        Bytes::new()
    }

    fn restore(&mut self, _: Bytes) -> Result<(), RestoreError> {
        Ok(())
    }
}
