//! Starts an `Engine` for the tests that drive one by hand.

use bytes::Bytes;
use quorate_core::{BootId, Time};
use quorate_raft::engine::{Applier, Engine, Snapshots};
use quorate_raft::state_machine::RestoreError;
use quorate_raft::storage::{Memory, Recovered};
use quorate_raft::{Config, StateMachine};

/// The node's ID is its random seed.
///
/// A cluster forms in format 2.1 only if each engine has a state machine. The engine gets one without state,
/// and the test applies the entries itself.
pub(crate) fn start(config: Config, recovered: Recovered, boot: BootId, now: Time) -> (Engine, Snapshots) {
    let seed = config.node.get();
    let mut engine = Engine::new(config, recovered, boot, seed, now).expect("a node starts");
    let mut applier = Applier::new(Stateless).expect("there is no state to load");
    let snapshots = engine.attach(&mut applier, &Memory::new(0)).expect("an empty state fits any log");
    (engine, snapshots)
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
