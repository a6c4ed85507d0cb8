//! Local search: moves replicas from the most to the least loaded nodes until no single move helps.
//!
//! Whether a move helps depends only on the placement, so the search finds nothing in its own result.

use std::collections::BinaryHeap;

use super::layout::{Host, Layout, Shard, Shift};

pub(super) fn balance(layout: &mut Layout, tolerance: f64) {
    // Searches continue where the previous one stopped, so replicas that cannot move are not tried for each
    // move.
    let mut cursors = vec![0; layout.hosts.len()];
    loop {
        let before = layout.log.len();
        let holders = (0..layout.hosts.len())
            .filter(|host| layout.hosts[*host].cost > 0 && layout.hosts[*host].weight > 0);
        let mut sources = BinaryHeap::from_iter(holders.map(|host| (layout.pressure(host), host)));
        while let Some((_, host)) = sources.pop() {
            if let Some(shift) = best_move(layout, host, &mut cursors[host], tolerance) {
                layout.shift(shift);
                sources.push((layout.pressure(host), host));
            }
        }
        if layout.log.len() == before {
            return;
        }
    }
}

/// The best of the next few moves off `host` that help.
fn best_move(layout: &Layout, host: usize, cursor: &mut usize, tolerance: f64) -> Option<Shift> {
    let source = &layout.hosts[host];
    let lowest = layout.lowest_level();
    // This spares most searches for a target, each of which misses the cache.
    let may_help = |cost| source.level_without(cost) > layout.level_floor(cost) * (1.0 + tolerance);
    if !may_help(layout.cost_min) || layout.uniform && source.level_without(1) <= lowest {
        return None;
    }
    let mut best: Option<(f64, Shift)> = None;
    let mut tries_left = CANDIDATES;
    for _ in 0..source.shards.len() {
        *cursor = (*cursor + 1) % source.shards.len();
        let shard = source.shards[*cursor] as usize;
        let entry = &layout.shards[shard];
        if let Some(to) =
            (entry.movable && may_help(entry.cost)).then(|| layout.target(shard, Some(host))).flatten()
        {
            let high = source.level_without(entry.cost);
            let low = layout.hosts[to].level_with(entry.cost);
            let gain = (high - low) * entry.cost as f64;
            if high > low * (1.0 + tolerance)
                && best.is_none_or(|(best, _)| gain > best)
                && relieves(source, &layout.hosts[to], entry, layout.existence)
            {
                best = Some((gain, Shift { shard, from: Some(host), to: Some(to) }));
                if layout.uniform && low == lowest {
                    break;
                }
            }
        }
        tries_left -= usize::from(best.is_some());
        if tries_left == 0 {
            break;
        }
    }
    best.map(|(_, shift)| shift)
}

/// Moving an idle replica takes no load off its node, so it has to even out the bytes. Moving a nearly empty
/// one has to even out the number of replicas.
fn relieves(source: &Host, target: &Host, shard: &Shard, existence: u64) -> bool {
    let evens_out = |measure: fn(&Host) -> u64, moved: u64| {
        let level = |host: &Host, sign: f64| {
            (measure(host) as f64 + sign * moved as f64 / 2.0) / f64::from(host.weight)
        };
        level(source, -1.0) > level(target, 1.0)
    };
    if shard.cost < 2 * existence {
        return evens_out(|host| host.shards.len() as u64, 1);
    }
    shard.load >= shard.cost / 16 || evens_out(|host| host.cost - host.load, shard.cost - shard.load)
}

const CANDIDATES: usize = 8;
