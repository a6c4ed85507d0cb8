use std::collections::{BTreeMap, BTreeSet};

use crate::raft::{Answer, Client, Host, OperationId, Seen, seen};
use quorate_core::Outcome;
use quorate_raft::storage::Index;
use quorate_sim::World;
use quorate_sim::world::Step;

/// No acknowledged write is lost or applied twice, and a write reported as not done is never applied.
///
/// [State-machine safety](super::state_machine_safety) checks that applied entries stay applied. This
/// compares them with the clients' responses.
pub(crate) fn check() -> impl FnMut(&World<Host>, &Step) -> Result<(), String> {
    let mut applied: BTreeMap<OperationId, Index> = BTreeMap::new();
    let mut refused: BTreeSet<OperationId> = BTreeSet::new();
    move |world, step| {
        for seen in seen(world, step) {
            match seen {
                Seen::Applied { id, execution, proposal, .. } => {
                    let operation = execution.map(|execution| execution.operation);
                    let proposal = proposal.filter(|proposal| !is_attempt(OperationId(proposal.0)));
                    if let Some(proposal) = proposal.filter(|p| operation.is_none_or(|op| op.0 != p.0)) {
                        return Err(format!("{id} is said to answer {proposal:?}, but holds {operation:?}"));
                    }
                    let Some(operation) = operation else { continue };
                    let first = *applied.entry(operation).or_insert(id.index);
                    if first != id.index {
                        return Err(format!("{operation:?} is applied at {first} and again at {id}"));
                    }
                    if refused.contains(&operation) {
                        return Err(format!(
                            "{operation:?} is applied at {id}, after an error said it never would"
                        ));
                    }
                }
                Seen::Answered { operation, answer: Answer::Written(index), .. }
                    if !is_attempt(*operation) && applied.get(operation) != Some(index) =>
                {
                    return Err(format!("{operation:?} is acknowledged at {index}, where it is not"));
                }
                Seen::Answered { operation, answer: Answer::Failed(Outcome::NotDone), .. } => {
                    if let Some(index) = applied.get(operation) {
                        return Err(format!("{operation:?} failed as not done, but is applied at {index}"));
                    }
                    refused.insert(*operation);
                }
                _ => {}
            }
        }
        Ok(())
    }
}

/// The answers to a session's attempts are [checked separately](super::sessions_apply_once).
fn is_attempt(operation: OperationId) -> bool {
    matches!(operation.client(), Client::Session(_))
}
