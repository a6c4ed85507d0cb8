use quorate_core::Time;
use quorate_raft::ApplyContext;
use quorate_sim::World;
use quorate_sim::world::Step;

use crate::raft::{Host, Seen, seen};

/// No replicated clock goes back along the log, and the lease clock is no faster than the fastest node's.
/// Before format 2.1, it stands still from one term's last command to the next term's first.
///
/// That all nodes see the same times is part of [state-machine safety](super::state_machine_safety).
pub(crate) fn check() -> impl FnMut(&World<Host>, &Step) -> Result<(), String> {
    let mut latest = ApplyContext::default();
    // The highest applied index, and the term of `latest` if no other command has followed it.
    let (mut applied, mut latest_term) = (0, None);
    move |world, step| {
        for seen in seen(world, step) {
            let Seen::Applied { id, execution, answer, .. } = seen else { continue };
            if id.index <= applied {
                continue;
            }
            // A session's request also moves the clocks, but has no context.
            if id.index > applied + 1 || (answer.is_some() && execution.is_none()) {
                latest_term = None;
            }
            applied = id.index;
            let Some(context) = execution.map(|execution| execution.context) else { continue };
            let is_new_term = latest_term.replace(id.term).is_some_and(|term| term != id.term);
            let host = step.node.and_then(|node| world.node(node));
            let most = host.and_then(|host| host.options().clock_time_max(step.at.since(Time::ZERO)));
            let is_ahead = most.is_some_and(|most| context.lease_clock() > most);
            let went_back = context.time() < latest.time() || context.lease_clock() < latest.lease_clock();
            let stands_still = is_new_term && host.is_some_and(|host| host.status().format_revision == 0);
            if went_back || is_ahead || (stands_still && context.lease_clock() != latest.lease_clock()) {
                return Err(format!("{context:?} follows {latest:?}"));
            }
            latest = context;
        }
        Ok(())
    }
}
