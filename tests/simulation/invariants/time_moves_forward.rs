use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::Time;
use quorate_raft::ApplyContext;
use quorate_raft::status::{Event, RoleKind};
use quorate_sim::World;
use quorate_sim::world::Step;

use crate::raft::{Host, Seen, seen};

/// No replicated clock goes back along the log, and the lease clock is no faster than the fastest node's. It
/// also counts the time for which a new leader has led before its first command.
///
/// That all nodes see the same times is part of [state-machine safety](super::state_machine_safety).
pub(crate) fn check() -> impl FnMut(&World<Host>, &Step) -> Result<(), String> {
    let mut latest = ApplyContext::default();
    let mut latest_term = 0;
    let mut applied = 0;
    let mut elections = BTreeMap::new();
    let mut invocations = BTreeMap::new();
    move |world, step| {
        for seen in seen(world, step) {
            match seen {
                Seen::Told(Event::RoleChanged { term, role: RoleKind::Leader }) => {
                    _ = elections.insert(*term, step.at)
                }
                Seen::Invoked { operation, .. } => _ = invocations.entry(*operation).or_insert(step.at),
                _ => {}
            }
            let Seen::Applied { id, execution, .. } = seen else { continue };
            if id.index <= applied {
                continue;
            }
            applied = id.index;
            let Some(execution) = execution else { continue };
            let context = execution.context;
            let options = step.node.and_then(|node| world.node(node)).map(Host::options);
            let most = options.and_then(|options| options.clock_time_max(step.at.since(Time::ZERO)));
            let is_ahead = most.is_some_and(|most| context.lease_clock() > most);
            let went_back = context.time() < latest.time() || context.lease_clock() < latest.lease_clock();

            let led = match (elections.get(&id.term), invocations.get(&execution.operation)) {
                (Some(elected), Some(invoked)) if id.term != latest_term => invoked.since(*elected),
                _ => Duration::ZERO,
            };
            let least = options.and_then(|options| options.stamped_time_min(led));
            let is_behind = least.is_some_and(|least| context.lease_clock() < latest.lease_clock() + least);
            if went_back || is_ahead || is_behind {
                return Err(format!("{context:?} follows {latest:?}"));
            }
            latest = context;
            latest_term = id.term;
        }
        Ok(())
    }
}
