//! The changes that the constraints force.

use std::cmp::Reverse;

use super::layout::{Layout, Shift};
use super::{NodeState, PlanError};

/// Does what it can, and adds the rest to the layout's problems.
pub(super) fn repair(layout: &mut Layout, replicas: usize) {
    let mut broken = Vec::new();
    for shard in 0..layout.shards.len() {
        let entry = &layout.shards[shard];
        let count = layout.holders(shard).len();
        let misplaced = misplaced(layout, shard);
        if entry.frozen || (count == replicas && misplaced.is_none()) {
            continue;
        }
        if entry.pinned {
            let reason = match misplaced.map(|host| &layout.hosts[host]) {
                Some(host) if host.state == NodeState::Dead => format!("node {} is dead", host.id),
                Some(host) if host.weight == 0 => format!("node {} is drained", host.id),
                Some(host) => format!("the failure domain of node {} has too many of its replicas", host.id),
                None => format!("it has {count} replicas instead of {replicas}"),
            };
            layout.problems.push(PlanError::Pinned { partition: entry.id, reason });
        } else {
            broken.push(shard);
        }
    }
    // Surplus replicas go first, because that makes room.
    for &shard in &broken {
        while layout.holders(shard).len() > replicas {
            let silent = layout.holders(shard).filter(|host| !layout.hosts[*host].answers());
            let silent = silent.max_by_key(|host| layout.hosts[*host].state == NodeState::Dead);
            let fullest = || layout.holders(shard).max_by_key(|host| urgency(layout, *host));
            layout.shift(Shift {
                shard,
                from: silent.or_else(|| misplaced(layout, shard)).or_else(fullest),
                to: None,
            });
        }
    }
    // Scarce room goes to the partitions with the fewest live replicas. Among equals, large ones are the
    // hardest to fit.
    broken.sort_by_cached_key(|shard| {
        let live = layout.holders(*shard).filter(|host| layout.hosts[*host].answers()).count();
        (live, Reverse((layout.shards[*shard].bytes, layout.shards[*shard].cost)))
    });
    for shard in broken {
        match restore(layout, shard, replicas) {
            Ok(()) => layout.update_movable(shard),
            Err(problem) => {
                layout.problems.push(problem);
                layout.shards[shard].movable = false;
            }
        }
    }
    for host in 0..layout.hosts.len() {
        let problem = shed(layout, host).err();
        layout.problems.extend(problem);
    }
}

fn restore(layout: &mut Layout, shard: usize, replicas: usize) -> Result<(), PlanError> {
    let moved = std::iter::from_fn(|| misplaced(layout, shard).map(|host| place(layout, shard, Some(host))));
    let moved: Result<(), _> = moved.collect();
    while layout.holders(shard).len() < replicas {
        place(layout, shard, None)?;
    }
    moved
}

/// A holder that is dead or draining, or else the fullest in a failure domain with too many replicas.
fn misplaced(layout: &Layout, shard: usize) -> Option<usize> {
    let leaving = layout.holders(shard).filter(|host| layout.hosts[*host].weight == 0);
    let crowded = |host: &usize| !layout.is_open(shard, layout.hosts[*host].domain, Some(*host));
    let fullest = || layout.holders(shard).filter(crowded).max_by_key(|host| urgency(layout, *host));
    leaving.min_by_key(|host| layout.hosts[*host].answers()).or_else(fullest)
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
        entry.accepts() && layout.is_open(shard, entry.domain, from) && !layout.holds(shard, *host)
    }));
    hosts.sort_by_key(|host| Reverse(layout.hosts[*host].room));
    let bytes = layout.shards[shard].bytes.into();
    hosts.into_iter().take(EVICTIONS_MAX).find(|host| evict(layout, *host, bytes))
}

/// Brings a node within its capacity.
fn shed(layout: &mut Layout, host: usize) -> Result<(), PlanError> {
    if layout.hosts[host].weight == 0 || !layout.hosts[host].answers() || evict(layout, host, 0) {
        return Ok(());
    }
    let mut problem = None;
    for shard in largest_first(layout, host) {
        if layout.hosts[host].room < 0 && layout.shards[shard].movable {
            problem = problem.or(place(layout, shard, Some(host)).err());
        }
    }
    match largest_first(layout, host).first() {
        Some(&shard) if layout.hosts[host].room < 0 => Err(problem.unwrap_or_else(|| PlanError::Pinned {
            partition: layout.shards[shard].id,
            reason: format!("node {} is over its capacity", layout.hosts[host].id),
        })),
        _ => Ok(()),
    }
}

/// Moves replicas off a node until it has `room`, and returns whether it does.
fn evict(layout: &mut Layout, host: usize, room: i128) -> bool {
    if layout.hosts[host].room >= room {
        return true;
    }
    largest_first(layout, host).into_iter().any(|shard| {
        if let Some(to) = layout.target(shard, Some(host)).filter(|_| layout.shards[shard].movable) {
            layout.shift(Shift { shard, from: Some(host), to: Some(to) });
        }
        layout.hosts[host].room >= room
    })
}

fn largest_first(layout: &Layout, host: usize) -> Vec<usize> {
    let mut shards = Vec::from_iter(layout.hosts[host].shards.iter().map(|shard| *shard as usize));
    shards.retain(|shard| layout.shards[*shard].bytes > 0);
    shards.sort_by_key(|shard| Reverse(layout.shards[*shard].bytes));
    shards
}

/// How many nodes are tried when room has to be made.
const EVICTIONS_MAX: usize = 16;
