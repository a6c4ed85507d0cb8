use quorate_core::NodeId;
use quorate_raft::status::{Event, RoleKind};
use quorate_raft::storage::Term;
use quorate_sim::World;
use quorate_sim::world::Step;

use crate::raft::{Host, Seen, seen};

/// No node holds a lease, by its own clock, once a later leader has been elected.
///
/// A client sees a violation only if a write and a read both fall into it. This check sees every one.
pub(crate) fn check() -> impl FnMut(&World<Host>, &Step) -> Result<(), String> {
    let mut newest: Term = 0;
    move |world, step| {
        let verify = |node: NodeId, host: &Host, newest: Term| {
            let expiry = host.lease_expiry().filter(|expiry| world.clock(node) < *expiry);
            match expiry.filter(|_| host.status().term < newest) {
                Some(expiry) => {
                    Err(format!("n{node} holds a lease until {expiry:?}, but term {newest} has a leader"))
                }
                None => Ok(()),
            }
        };
        for seen in seen(world, step) {
            match seen {
                Seen::Told(Event::RoleChanged { term, role: RoleKind::Leader }) => {
                    newest = newest.max(*term);
                    world.alive().try_for_each(|(node, host)| verify(node, host, newest))?;
                }
                // A late grant could still give a deposed leader a lease.
                Seen::Invoked { .. } => {
                    let Some((node, host)) = step.node.and_then(|id| Some((id, world.node(id)?))) else {
                        continue;
                    };
                    verify(node, host, newest)?;
                }
                _ => {}
            }
        }
        Ok(())
    }
}
