//! Evens out the first replicas along augmenting paths, which gives the best balance that the placement
//! allows.

use std::collections::{BTreeMap, BinaryHeap, VecDeque};

use super::layout::{Layout, Shift};
use crate::Operation;

/// The transfers to make after `shifts`.
pub(super) fn transfers(layout: &Layout, shifts: &[Shift]) -> Vec<Operation> {
    let mut lists =
        Vec::from_iter((0..layout.shards.len()).map(|shard| Vec::from_iter(layout.original(shard))));
    for Shift { shard, from, to } in shifts {
        lists[*shard].extend(to);
        lists[*shard].retain(|host| Some(*host) != *from);
    }
    let mut leaders =
        Leaders { layout, led: vec![Vec::new(); layout.hosts.len()], done: vec![false; layout.hosts.len()] };
    lists.iter().enumerate().for_each(|(shard, hosts)| leaders.led[hosts[0]].push(shard));
    let able = (0..layout.hosts.len()).filter(|host| layout.hosts[*host].weight > 0);
    let mut sources = BinaryHeap::from_iter(able.map(|host| (leaders.level(host, 0), host)));
    while let Some((level, host)) = sources.pop() {
        if level == leaders.level(host, 0) && !leaders.done[host] {
            let changed = leaders.relieve(host).into_iter().flat_map(|target| [host, target]);
            sources.extend(Vec::from_iter(changed).into_iter().map(|host| (leaders.level(host, 0), host)));
        }
    }
    let led = leaders
        .led
        .iter()
        .enumerate()
        .flat_map(|(host, shards)| shards.iter().map(move |shard| (*shard, host)));
    let changed = BTreeMap::from_iter(led.filter(|(shard, host)| lists[*shard][0] != *host));
    let transfer = |(shard, host): (usize, usize)| Operation::TransferLeadership {
        partition: layout.shards[shard].id,
        to: layout.hosts[host].id,
    };
    changed.into_iter().map(transfer).collect()
}

struct Leaders<'a> {
    layout: &'a Layout,
    /// The shards that each node leads.
    led: Vec<Vec<usize>>,
    /// The nodes from which no path helps.
    done: Vec<bool>,
}

impl Leaders<'_> {
    /// What the node's last leader adds to the sum of `leaders² / weight`, if it had `more`. The bits keep
    /// the order.
    fn level(&self, host: usize, more: usize) -> u64 {
        let added = (2 * (self.led[host].len() + more)).saturating_sub(1);
        (added as f64 / f64::from(self.layout.hosts[host].weight)).to_bits()
    }

    /// Passes leaderships from `source` along a shortest path to a node with a lower level, and returns that
    /// node.
    fn relieve(&mut self, source: usize) -> Option<usize> {
        let layout = self.layout;
        let mut parents = BTreeMap::new();
        let mut queue = VecDeque::from([source]);
        let target = loop {
            let Some(from) = queue.pop_front() else {
                parents.into_keys().chain([source]).for_each(|host| self.done[host] = true);
                return None;
            };
            let mut lowest = (self.level(source, 0), None);
            let movable = self.led[from].iter().filter(|shard| layout.shards[**shard].movable);
            for (tried, &shard) in movable.rev().enumerate() {
                if tried >= CANDIDATES && lowest.1.is_some() {
                    break;
                }
                for to in layout.holders(shard).filter(|to| *to != source && !self.done[*to]) {
                    parents.entry(to).or_insert_with(|| {
                        queue.push_back(to);
                        lowest = lowest.min((self.level(to, 1), Some(to)));
                        (shard, from)
                    });
                }
            }
            if let (_, Some(target)) = lowest {
                break target;
            }
        };
        let mut to = target;
        while let Some(&(shard, from)) = parents.get(&to) {
            let index = self.led[from].iter().rposition(|other| *other == shard);
            self.led[from].remove(index.expect("the path starts at the shard's leader"));
            self.led[to].push(shard);
            to = from;
        }
        Some(target)
    }
}

/// How many of a node's shards are compared, once one of them helps.
const CANDIDATES: usize = 32;
