use quorate_core::Time;
use quorate_raft::ApplyContext;
use quorate_sim::{Step, World};

use crate::raft::{Host, Seen, seen};

/// No replicated clock goes back along the log, and the monotonic ones are no faster than the fastest node's.
///
/// That all nodes see the same times is part of [state-machine safety](super::state_machine_safety).
pub(crate) fn check() -> impl FnMut(&World<Host>, &Step) -> Result<(), String> {
    let mut latest = ApplyContext::default();
    move |world, step| {
        for seen in seen(world, step) {
            let Seen::Applied { execution: Some(execution), .. } = seen else { continue };
            let context = execution.context;
            if context.index() <= latest.index() {
                continue;
            }
            let host = step.node.and_then(|node| world.node(node));
            let most = host.and_then(|host| host.options().clock_time_max(step.at.since(Time::ZERO)));
            let is_ahead = most.is_some_and(|most| context.lease_clock().max(context.elapsed()) > most);
            let went_back = context.time() < latest.time()
                || context.elapsed() < latest.elapsed()
                || context.lease_clock() < latest.lease_clock();
            if went_back || is_ahead {
                return Err(format!("{context:?} follows {latest:?}"));
            }
            latest = context;
        }
        Ok(())
    }
}
