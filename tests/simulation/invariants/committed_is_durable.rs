use std::collections::BTreeMap;

use quorate_core::NodeId;
use quorate_raft::status::Event;
use quorate_raft::storage::EntryId;
use quorate_sim::World;
use quorate_sim::world::Step;

use crate::raft::{Host, Seen, seen};

/// When an entry is first known to be committed, a majority of the committed voters holds it durably. So
/// the old voters hold a joint configuration, and the new voters hold the final one.
///
/// A disk that was lost after it had stored the entry counts.
pub(crate) fn check() -> impl FnMut(&World<Host>, &Step) -> Result<(), String> {
    let mut committed = EntryId::ZERO;
    let mut written: BTreeMap<EntryId, Vec<NodeId>> = BTreeMap::new();
    // The last committed configuration, and whether it is known not to be joint.
    let (mut configuration, mut is_final) = (EntryId::new(0, 1), true);
    move |world, step| {
        let Some(host) = step.node.and_then(|node| world.node(node)) else { return Ok(()) };
        for seen in seen(world, step) {
            match seen {
                Seen::Configured { id, voters } => drop(written.insert(*id, voters.clone())),
                Seen::Told(Event::Committed { index }) if *index > committed.index => {
                    let Some(term) = host.memory().term(*index) else { continue };
                    let earlier = std::mem::replace(&mut committed, EntryId::new(term, *index));
                    if let Some(voters) = written.get(&configuration).filter(|_| is_final) {
                        majority_holds(world, voters, committed)?;
                    }
                    let is_new =
                        |id: &&EntryId| id.term > 0 && id.index > earlier.index && host.memory().holds(**id);
                    if let Some(id) = written.range(..=committed).map(|(id, _)| id).rfind(is_new) {
                        (configuration, is_final) = (*id, false);
                    }
                }
                Seen::Told(Event::MembersChanged(members))
                    if !is_final && members.version == configuration.index =>
                {
                    is_final = true;
                    majority_holds(world, &written[&configuration], configuration)?;
                }
                _ => {}
            }
        }
        Ok(())
    }
}

fn majority_holds(world: &World<Host>, voters: &[NodeId], id: EntryId) -> Result<(), String> {
    let holders =
        voters.iter().filter_map(|node| world.node(*node)).filter(|host| host.has_stored(id)).count();
    if holders > voters.len() / 2 {
        return Ok(());
    }
    Err(format!("{id} is committed, but only {holders} of {voters:?} hold it durably"))
}
