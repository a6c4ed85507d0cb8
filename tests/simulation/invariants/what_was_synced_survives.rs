use crate::raft::Host;
use quorate_sim::World;
use quorate_sim::world::{Step, StepKind};

/// A storage recovers all synced writes, followed by a prefix of the unsynced ones.
pub(crate) fn check() -> impl FnMut(&World<Host>, &Step) -> Result<(), String> {
    move |world, step| {
        let (StepKind::Started, Some(node)) = (step.kind, step.node) else { return Ok(()) };
        match world.node(node).and_then(Host::recovery) {
            Some(recovery) => {
                recovery.ledger.judge(&recovery.recovered).map_err(|detail| format!("n{node}: {detail}"))
            }
            None => Ok(()),
        }
    }
}
