//! Makes a placement of equal partitions optimal, by cancelling negative cycles as in a minimum-cost flow.
//!
//! A chain of moves changes the load of its first and last node only. It helps if it improves the balance, or
//! keeps the balance and leaves fewer replicas away from their original nodes. The local search leaves few
//! such chains.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use super::layout::{Layout, Shift};
use super::ranking::Ranking;

pub(super) fn refine(layout: &mut Layout) {
    while let Some(chain) = Search::new(layout).run() {
        chain.into_iter().for_each(|shift| layout.shift(shift));
    }
}

/// The best known chain to a node: the level of its first node, and the moves that it saves. Greater is
/// better.
type Label = (u64, i64);

/// A label-correcting search for shortest paths from all nodes at once.
struct Search<'a> {
    layout: &'a Layout,
    labels: Vec<Label>,
    /// The shard and node from which the best chain arrives.
    parents: Vec<Option<(usize, usize)>>,
    /// Finds the nodes that a chain improves without listing all edges.
    ranking: Ranking<Label>,
    queue: BinaryHeap<(Label, Reverse<usize>)>,
}

impl<'a> Search<'a> {
    fn new(layout: &'a Layout) -> Self {
        let hosts = layout.hosts.len();
        let mut search = Self {
            layout,
            labels: vec![(u64::MAX, i64::MAX); hosts],
            parents: vec![None; hosts],
            ranking: Ranking::new(hosts, layout.domains),
            queue: BinaryHeap::new(),
        };
        for host in (0..hosts).filter(|host| layout.hosts[*host].weight > 0) {
            search.label(host, (layout.pressure(host), 0));
        }
        search
    }

    fn run(mut self) -> Option<Vec<Shift>> {
        let layout = self.layout;
        while let Some((label, Reverse(from))) = self.queue.pop() {
            if label != self.labels[from] {
                continue;
            }
            for shard in layout.hosts[from].shards.iter().map(|shard| *shard as usize) {
                // An untouched shard has no node to return to, so moving it takes one more move.
                let useless = |(worst, _)| worst >= (label.0, label.1 - 1);
                if (!layout.touched[shard] && self.ranking.first().is_none_or(useless))
                    || !layout.shards[shard].movable
                {
                    continue;
                }
                let returned = (label.0, label.1 + i64::from(!layout.held(shard, from)));
                let elsewhere = (returned.0, returned.1 - 1);
                let open = |domain| layout.is_open(shard, domain, Some(from));
                for to in layout.original(shard) {
                    let allowed = || layout.accepts(shard, to) && open(layout.hosts[to].domain);
                    if self.labels[to] < returned && allowed() {
                        if let Some(chain) = self.extend(shard, from, to, returned) {
                            return Some(chain);
                        }
                    }
                }
                while let Some(to) = self.ranking.find(elsewhere, open, |to| layout.accepts(shard, to)) {
                    if let Some(chain) = self.extend(shard, from, to, elsewhere) {
                        return Some(chain);
                    }
                }
            }
        }
        None
    }

    /// Records a better chain to `to`, and returns it if it helps.
    fn extend(&mut self, shard: usize, from: usize, to: usize, label: Label) -> Option<Vec<Shift>> {
        self.parents[to] = Some((shard, from));
        self.label(to, label);
        let mut chain = Vec::new();
        let mut head = to;
        while let Some((shard, from)) = self.parents[head] {
            chain.push(Shift { shard, from: Some(from), to: Some(head) });
            head = from;
            if head == to {
                return Some(chain);
            }
        }
        (label > (self.layout.hosts[to].level_with(1).to_bits(), 0)).then_some(chain)
    }

    fn label(&mut self, host: usize, label: Label) {
        self.labels[host] = label;
        self.ranking.set(host, self.layout.hosts[host].domain, self.layout.has_room(host).then_some(label));
        self.queue.push((label, Reverse(host)));
    }
}
