//! The changes that the constraints force.

use std::cmp::Reverse;

use super::PlanError;
use super::layout::{Layout, Shift};

pub(super) fn repair(layout: &mut Layout, replicas: usize) -> Result<(), PlanError> {
    let mut broken = Vec::new();
    for shard in 0..layout.shards.len() {
        let (entry, count) = (&layout.shards[shard], layout.holders(shard).len());
        let misplaced = misplaced(layout, shard);
        if count == replicas && misplaced.is_none() {
            continue;
        }
        if entry.pinned {
            let reason = match misplaced.map(|host| &layout.hosts[host]) {
                Some(host) if host.weight == 0 => format!("node {} is drained", host.id),
                Some(host) => format!("the failure domain of node {} has too many of its replicas", host.id),
                None => format!("it has {count} replicas instead of {replicas}"),
            };
            return Err(PlanError::Pinned { partition: entry.id, reason });
        }
        broken.push(shard);
    }
    // Surplus replicas go first, because that makes room.
    for &shard in &broken {
        while layout.holders(shard).len() > replicas {
            let fullest = || layout.holders(shard).max_by_key(|host| urgency(layout, *host));
            layout.shift(Shift { shard, from: misplaced(layout, shard).or_else(fullest), to: None });
        }
    }
    // Large partitions are the hardest to fit.
    broken.sort_by_key(|shard| Reverse((layout.shards[*shard].bytes, layout.shards[*shard].cost)));
    for shard in broken {
        while let Some(host) = misplaced(layout, shard) {
            place(layout, shard, Some(host))?;
        }
        while layout.holders(shard).len() < replicas {
            place(layout, shard, None)?;
        }
    }
    (0..layout.hosts.len()).try_for_each(|host| shed(layout, host))
}

/// A holder that is drained, or else the fullest in a failure domain with too many replicas.
fn misplaced(layout: &Layout, shard: usize) -> Option<usize> {
    let drained = layout.holders(shard).find(|host| layout.hosts[*host].weight == 0);
    let crowded = |host: &usize| !layout.is_open(shard, layout.hosts[*host].domain, Some(*host));
    drained.or_else(|| layout.holders(shard).filter(crowded).max_by_key(|host| urgency(layout, *host)))
}

fn urgency(layout: &Layout, host: usize) -> (bool, u64) {
    (layout.hosts[host].room < 0, layout.pressure(host))
}

fn place(layout: &mut Layout, shard: usize, from: Option<usize>) -> Result<(), PlanError> {
    let to = layout.target(shard, from).or_else(|| make_room(layout, shard, from));
    let entry = &layout.shards[shard];
    let to = to.ok_or(PlanError::NoRoom { partition: entry.id, bytes: entry.bytes })?;
    layout.shift(Shift { shard, from, to: Some(to) });
    Ok(())
}

/// Moves other replicas off a node that lacks only the room for this one, and returns the node.
fn make_room(layout: &mut Layout, shard: usize, from: Option<usize>) -> Option<usize> {
    let mut hosts = Vec::from_iter((0..layout.hosts.len()).filter(|host| {
        let entry = &layout.hosts[*host];
        entry.weight > 0 && layout.is_open(shard, entry.domain, from) && !layout.holds(shard, *host)
    }));
    hosts.sort_by_key(|host| Reverse(layout.hosts[*host].room));
    let bytes = layout.shards[shard].bytes.into();
    hosts.into_iter().take(EVICTIONS_MAX).find(|host| evict(layout, *host, bytes))
}

/// Brings a node within its capacity.
fn shed(layout: &mut Layout, host: usize) -> Result<(), PlanError> {
    if evict(layout, host, 0) {
        return Ok(());
    }
    for shard in largest_first(layout, host) {
        if layout.hosts[host].room < 0 && !layout.shards[shard].pinned {
            place(layout, shard, Some(host))?;
        }
    }
    match largest_first(layout, host).first() {
        Some(&shard) if layout.hosts[host].room < 0 => Err(PlanError::Pinned {
            partition: layout.shards[shard].id,
            reason: format!("node {} is over its capacity", layout.hosts[host].id),
        }),
        _ => Ok(()),
    }
}

/// Moves replicas off a node until it has `room`, and returns whether it does.
fn evict(layout: &mut Layout, host: usize, room: i128) -> bool {
    if layout.hosts[host].room >= room {
        return true;
    }
    largest_first(layout, host).into_iter().any(|shard| {
        if let Some(to) = layout.target(shard, Some(host)).filter(|_| !layout.shards[shard].pinned) {
            layout.shift(Shift { shard, from: Some(host), to: Some(to) });
        }
        layout.hosts[host].room >= room
    })
}

fn largest_first(layout: &Layout, host: usize) -> Vec<usize> {
    let mut shards = layout.hosts[host].shards.clone();
    shards.retain(|shard| layout.shards[*shard].bytes > 0);
    shards.sort_by_key(|shard| Reverse(layout.shards[*shard].bytes));
    shards
}

/// How many nodes are tried when room has to be made.
const EVICTIONS_MAX: usize = 16;
