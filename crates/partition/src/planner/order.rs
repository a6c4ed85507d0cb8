//! Turns the difference between the original and the final placement into an ordered list.

use super::NodeState;
use super::layout::{Layout, Shift};
use crate::Operation;

pub(super) fn shifts(layout: &Layout) -> Vec<Shift> {
    // Full nodes can wait for each other in the net changes. The search's own order takes detours but always
    // fits.
    within_capacity(layout, by_urgency(layout, net_changes(layout))).unwrap_or_else(|| layout.log.clone())
}

pub(super) fn operations(layout: &Layout, shifts: &[Shift]) -> Vec<Operation> {
    let operations = shifts.iter().filter_map(|shift| {
        let shard = &layout.shards[shift.shard];
        let [from, to] = [shift.from, shift.to].map(|host| host.map(|host| layout.hosts[host].id));
        Some(match Operation::transfer(shard.id, from, to, shard.bytes)? {
            Operation::Move { partition, from, to, bytes } if live_source(layout, shift).is_none() => {
                Operation::Replace { partition, from, to, bytes }
            }
            operation => operation,
        })
    });
    operations.collect()
}

fn live_source(layout: &Layout, shift: &Shift) -> Option<usize> {
    shift.from.filter(|host| layout.hosts[*host].state != NodeState::Dead)
}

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
    shifts
}

/// Missing and dead replicas come first, then moves off draining nodes, other moves and removals. In the
/// first two classes, the partitions with the fewest sound replicas come first. Among equals the nodes take
/// turns, so that neighbouring operations can run at once.
fn by_urgency(layout: &Layout, mut shifts: Vec<Shift>) -> Vec<Shift> {
    let class = |shift: &Shift| match (live_source(layout, shift), shift.to) {
        (None, _) => 0,
        (Some(from), Some(_)) => 1 + u8::from(layout.hosts[from].weight > 0),
        (Some(_), None) => 3,
    };
    let mut keyed = Vec::with_capacity(shifts.len());
    for changes in shifts.chunk_by_mut(|a, b| a.shard == b.shard) {
        changes.sort_by_key(class);
        for (shift, sound) in changes.iter().zip(layout.sound(changes[0].shard)..) {
            keyed.push(((class(shift), if class(shift) < 2 { sound as u8 } else { 0 }, 0), *shift));
        }
    }
    keyed.sort_by_key(|(key, _)| *key);
    let mut turns = vec![[0_u32; 2]; layout.hosts.len()];
    for equals in keyed.chunk_by_mut(|a, b| a.0 == b.0) {
        turns.fill([0; 2]);
        for ((_, _, turn), shift) in equals {
            for (side, host) in [live_source(layout, shift), shift.to].into_iter().enumerate() {
                let Some(host) = host else { continue };
                turns[host][side] += 1;
                *turn = turns[host][side].max(*turn);
            }
        }
    }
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
