//! Turns the difference between the original and the final placement into an ordered list.

use super::layout::{Layout, Shift};
use crate::Operation;

pub(super) fn operations(layout: &Layout) -> Vec<Operation> {
    // Full nodes can wait for each other in the net changes. The search's own order takes detours but always fits.
    let net = within_capacity(layout, net_changes(layout));
    let operations = net.as_ref().unwrap_or(&layout.log).iter().filter_map(|shift| {
        let shard = &layout.shards[shift.shard];
        let [from, to] = [shift.from, shift.to].map(|host| host.map(|host| layout.hosts[host].id));
        Operation::transfer(shard.id, from, to, shard.bytes)
    });
    operations.collect()
}

/// Missing replicas come first, then moves off drained nodes, other moves and removals. In each class the nodes take
/// turns, so that neighbouring operations can run at once.
fn net_changes(layout: &Layout) -> Vec<Shift> {
    let mut shifts = Vec::new();
    for shard in (0..layout.shards.len()).filter(|shard| layout.touched[*shard]) {
        let mut sources = Vec::from_iter(layout.original(shard).filter(|host| !layout.holds(shard, *host)));
        let mut targets = Vec::from_iter(layout.holders(shard).filter(|host| !layout.held(shard, *host)));
        // Pairs within a failure domain keep each intermediate placement as well spread as the first or last.
        targets.retain(|to| {
            let local =
                sources.iter().position(|from| layout.hosts[*from].domain == layout.hosts[*to].domain);
            shifts.extend(local.map(|index| Shift {
                shard,
                from: Some(sources.remove(index)),
                to: Some(*to),
            }));
            local.is_none()
        });
        let pairs = 0..sources.len().max(targets.len());
        shifts.extend(pairs.map(|index| Shift {
            shard,
            from: sources.get(index).copied(),
            to: targets.get(index).copied(),
        }));
    }
    let mut turns = vec![[0_usize; 2]; layout.hosts.len()];
    let mut keyed = Vec::from_iter(shifts.into_iter().map(|shift| {
        let class = match (shift.from, shift.to) {
            (None, _) => 0,
            (Some(from), Some(_)) => 1 + u8::from(layout.hosts[from].weight > 0),
            (Some(_), None) => 3,
        };
        let sides = [shift.from, shift.to].into_iter().enumerate();
        let turn = sides.filter_map(|(side, host)| {
            turns[host?][side] += 1;
            Some(turns[host?][side])
        });
        ((class, turn.max()), shift)
    }));
    keyed.sort_by_key(|(key, _)| *key);
    keyed.into_iter().map(|(_, shift)| shift).collect()
}

/// Delays each copy until its target has room, and each removal until its partition's copies are done.
fn within_capacity(layout: &Layout, shifts: Vec<Shift>) -> Option<Vec<Shift>> {
    let bytes = |shift: &Shift| i128::from(layout.shards[shift.shard].bytes);
    let mut room = Vec::from_iter(layout.hosts.iter().map(|host| host.room));
    let mut copies = vec![0; layout.shards.len()];
    for shift in &shifts {
        shift.from.into_iter().for_each(|from| room[from] -= bytes(shift));
        shift.to.into_iter().for_each(|to| room[to] += bytes(shift));
        copies[shift.shard] += usize::from(shift.to.is_some());
    }
    let mut ordered = Vec::with_capacity(shifts.len());
    let mut waiting = shifts;
    while !waiting.is_empty() {
        let before = ordered.len();
        waiting.retain(|shift| {
            let ready = shift.to.map_or(copies[shift.shard] == 0, |to| room[to] >= bytes(shift));
            if ready {
                shift.from.into_iter().for_each(|from| room[from] += bytes(shift));
                shift.to.into_iter().for_each(|to| room[to] -= bytes(shift));
                copies[shift.shard] -= usize::from(shift.to.is_some());
                ordered.push(*shift);
            }
            !ready
        });
        if ordered.len() == before {
            return None;
        }
    }
    Some(ordered)
}
