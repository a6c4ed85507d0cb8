use std::collections::BTreeMap;

use crate::raft::{Host, OperationId, Seen, seen};
use quorate_core::NodeId;
use quorate_sim::World;
use quorate_sim::world::{Step, StepKind};

/// Each request is answered at most once, and only by the node and incarnation that received it.
pub(crate) fn check() -> impl FnMut(&World<Host>, &Step) -> Result<(), String> {
    let mut open: BTreeMap<OperationId, NodeId> = BTreeMap::new();
    move |world, step| {
        let Some(node) = step.node else { return Ok(()) };
        // Not at the crash: that of a node which crashes itself is reported before its last answers.
        if step.kind == StepKind::Started {
            open.retain(|_, asked| *asked != node);
        }
        for seen in seen(world, step) {
            match seen {
                Seen::Invoked { operation, .. } => {
                    open.insert(*operation, node);
                }
                Seen::Answered { operation, answer, .. } if open.remove(operation) != Some(node) => {
                    return Err(format!(
                        "n{node} answers {operation:?} with {answer:?}, and nobody waits for it"
                    ));
                }
                _ => {}
            }
        }
        Ok(())
    }
}
