use std::collections::BTreeMap;

use quorate_raft::storage::Index;
use quorate_sim::World;
use quorate_sim::world::Step;

use crate::raft::{Answer, Host, Invocation, Level, OperationId, Seen, seen};

/// Each operation takes effect late enough in the log, which is one order for all nodes.
///
/// A write, a linearizable read and a lease read come after all that any client had been told when they were
/// made. A sequential read comes after all that its client has seen, and is refused only with another
/// cluster's token. The history checkers verify the values, at the end of the run.
pub(crate) fn check() -> impl FnMut(&World<Host>, &Step) -> Result<(), String> {
    let mut told: Index = 0;
    // `None` for a read that must fail.
    let mut floors: BTreeMap<OperationId, Option<Index>> = BTreeMap::new();
    move |world, step| {
        let node = step.node.unwrap_or_default();
        for seen in seen(world, step) {
            match seen {
                Seen::Invoked { operation, call } => {
                    let floor = match call {
                        Invocation::Write => Some(told + 1),
                        Invocation::Read(Level::Linearizable | Level::Lease) => Some(told),
                        Invocation::Read(Level::Sequential { seen, .. }) => Some(*seen),
                        Invocation::Read(Level::Local) | Invocation::Session(_) => Some(0),
                        Invocation::Read(Level::Foreign(_)) => None,
                    };
                    floors.insert(*operation, floor);
                }
                Seen::Answered { operation, answer, .. } => {
                    match (answer, floors.remove(operation).flatten()) {
                        (Answer::Read { index, .. } | Answer::Written(index), Some(floor))
                            if *index >= floor =>
                        {
                            told = told.max(*index);
                        }
                        (
                            Answer::Failed(_) | Answer::Done | Answer::SessionExpired | Answer::Superseded,
                            _,
                        )
                        | (Answer::TokenRefused, None) => {}
                        (_, floor) => {
                            return Err(format!(
                                "n{node} answers {operation:?} with {answer:?}; the floor is {floor:?}"
                            ));
                        }
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }
}
