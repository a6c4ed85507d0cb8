use crate::raft::{Host, Seen, seen};
use quorate_raft::status::Event;
use quorate_sim::World;
use quorate_sim::world::Step;

/// No correct node's message is refused as a protocol violation: a late, duplicated or reordered message was
/// true when it was sent.
///
/// A node that lost its disk is exempt, because its peers' view of it is no longer true.
pub(crate) fn check() -> impl FnMut(&World<Host>, &Step) -> Result<(), String> {
    move |world, step| {
        for seen in seen(world, step) {
            let (Seen::Told(Event::Refused { from, reason }), Some(node)) = (seen, step.node) else {
                continue;
            };
            let is_whole = |node| world.node(node).is_some_and(|host| !host.is_wiped());
            if is_whole(node) && is_whole(*from) {
                return Err(format!("n{node} refuses a message of n{from}: {reason}"));
            }
        }
        Ok(())
    }
}
