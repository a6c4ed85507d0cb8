use std::collections::BTreeSet;

use quorate_raft::status::Event;
use quorate_sim::World;
use quorate_sim::world::Step;

use crate::raft::{Host, Seen, seen};

/// A membership change that failed as not done is never committed. The operator marks changes by setting an
/// address to the request's number.
pub(crate) fn check() -> impl FnMut(&World<Host>, &Step) -> Result<(), String> {
    let (mut refused, mut committed) = (BTreeSet::new(), BTreeSet::new());
    move |world, step| {
        for seen in seen(world, step) {
            match seen {
                Seen::RequestRefused(id) => refused.extend([*id]),
                Seen::Told(Event::MembersChanged(members)) => {
                    committed
                        .extend(members.nodes.iter().filter_map(|member| member.address.parse::<u64>().ok()));
                }
                _ => continue,
            }
            if let Some(id) = refused.intersection(&committed).next() {
                return Err(format!("request {id} failed as not done, but is committed"));
            }
        }
        Ok(())
    }
}
