use quorate_core::Time;
use quorate_raft::ApplyContext;
use quorate_sim::World;
use quorate_sim::world::Step;

use crate::raft::{Host, Seen, seen};

/// No replicated clock goes back along the log, and the lease clock is no faster than the fastest node's.
///
/// That all nodes see the same times is part of [state-machine safety](super::state_machine_safety).
pub(crate) fn check() -> impl FnMut(&World<Host>, &Step) -> Result<(), String> {
    let mut latest = ApplyContext::default();
    let mut applied = 0;
    move |world, step| {
        for seen in seen(world, step) {
            let Seen::Applied { id, execution, .. } = seen else { continue };
            if id.index <= applied {
                continue;
            }
            applied = id.index;
            let Some(context) = execution.map(|execution| execution.context) else { continue };
            let host = step.node.and_then(|node| world.node(node));
            let most = host.and_then(|host| host.options().clock_time_max(step.at.since(Time::ZERO)));
            let is_ahead = most.is_some_and(|most| context.lease_clock() > most);
            let went_back = context.time() < latest.time() || context.lease_clock() < latest.lease_clock();
            if went_back || is_ahead {
                return Err(format!("{context:?} follows {latest:?}"));
            }
            latest = context;
        }
        Ok(())
    }
}
