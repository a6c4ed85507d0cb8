use std::collections::VecDeque;

use super::super::linear::intern::{FastMap, Interner};
use super::super::value::Value;
use super::{Edge, Ordering, Status, Transaction};

/// The transaction dependency graph. Extra hub nodes connect all their predecessors to all their successors,
/// which avoids a quadratic number of reader-writer edges.
pub(super) struct Graph {
    pub(super) transactions: usize,
    nodes: usize,
    edges: Vec<(u32, u32, Label)>,
    keys: Interner<Value>,
}

/// The dependency that an edge stands for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct Label {
    pub(super) kind: Kind,
    pub(super) key: u32,
}

/// The kinds of edge, strongest first. The shortest explanation of a cycle prefers the stronger ones.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Kind {
    /// An edge out of a hub.
    Hub,
    WriteWrite,
    WriteRead,
    Process,
    RealTime,
    ReadWrite,
}

/// The graph in compressed sparse row form.
pub(super) struct Adjacency {
    starts: Vec<u32>,
    targets: Vec<(u32, Label)>,
}

impl Graph {
    pub(super) fn new(transactions: usize) -> Self {
        Self { transactions, nodes: transactions, edges: Vec::new(), keys: Interner::new() }
    }

    pub(super) fn key(&mut self, key: &Value) -> u32 {
        self.keys.number(key.clone())
    }

    pub(super) fn key_value(&self, number: u32) -> &Value {
        self.keys.value(number)
    }

    pub(super) fn add(&mut self, from: usize, to: usize, kind: Kind, key: u32) {
        if from != to {
            self.edges.push((from as u32, to as u32, Label { kind, key }));
        }
    }

    /// Connects each of `before` to each of `after` except itself, using a linear number of edges and hubs.
    pub(super) fn fan(&mut self, before: &[(usize, Kind)], after: &[usize], key: u32) {
        if before.len() * after.len() <= before.len() + after.len() {
            self.pair(before, after, key);
            return;
        }
        let mut after = after.to_vec();
        after.sort_unstable();
        after.dedup();
        let is_after = |node: &usize| after.binary_search(node).is_ok();
        let mut both: Vec<usize> = before.iter().map(|(node, _)| *node).filter(is_after).collect();
        both.sort_unstable();
        both.dedup();
        let all = self.hubs(1);
        let others = self.hubs(1);
        for node in &after {
            self.add(all, *node, Kind::Hub, key);
            if both.binary_search(node).is_err() {
                self.add(others, *node, Kind::Hub, key);
            }
        }
        // A node on both sides must not reach itself. Two chains of hubs connect it to the others on its left
        // and on its right.
        let left = self.hubs(both.len());
        let right = self.hubs(both.len());
        for (place, node) in both.iter().enumerate() {
            self.add(left + place, *node, Kind::Hub, key);
            self.add(right + place, *node, Kind::Hub, key);
            if place > 0 {
                self.add(left + place, left + place - 1, Kind::Hub, key);
                self.add(right + place - 1, right + place, Kind::Hub, key);
            }
        }
        for (node, kind) in before {
            let Ok(place) = both.binary_search(node) else {
                self.add(*node, all, *kind, key);
                continue;
            };
            self.add(*node, others, *kind, key);
            if place > 0 {
                self.add(*node, left + place - 1, *kind, key);
            }
            if place + 1 < both.len() {
                self.add(*node, right + place + 1, *kind, key);
            }
        }
    }

    /// Adds `count` hubs and returns the first.
    fn hubs(&mut self, count: usize) -> usize {
        self.nodes += count;
        self.nodes - count
    }

    fn pair(&mut self, before: &[(usize, Kind)], after: &[usize], key: u32) {
        for (from, kind) in before {
            for to in after {
                self.add(*from, *to, *kind, key);
            }
        }
    }

    /// Adds the process or real-time edges that `ordering` requires.
    pub(super) fn order(&mut self, transactions: &[Transaction], ordering: Ordering) {
        match ordering {
            Ordering::Free => {}
            Ordering::Process => {
                for (before, after) in process_pairs(transactions) {
                    self.add(before, after, Kind::Process, 0);
                }
            }
            Ordering::RealTime => {
                let all: Vec<usize> = (0..transactions.len()).collect();
                for (before, after) in real_time_pairs(transactions, &all) {
                    self.add(before, after, Kind::RealTime, 0);
                }
            }
        }
    }

    pub(super) fn adjacency(&mut self) -> Adjacency {
        self.edges.sort_unstable();
        self.edges.dedup();
        let mut starts = vec![0u32; self.nodes + 1];
        for (from, _, _) in &self.edges {
            starts[*from as usize + 1] += 1;
        }
        for node in 0..self.nodes {
            starts[node + 1] += starts[node];
        }
        let targets = self.edges.iter().map(|(_, to, label)| (*to, *label)).collect();
        Adjacency { starts, targets }
    }

    pub(super) fn edge(&self, label: Label) -> Edge {
        let key = || self.key_value(label.key).clone();
        match label.kind {
            Kind::Hub | Kind::WriteWrite => Edge::WriteWrite(key()),
            Kind::WriteRead => Edge::WriteRead(key()),
            Kind::ReadWrite => Edge::ReadWrite(key()),
            Kind::Process => Edge::Process,
            Kind::RealTime => Edge::RealTime,
        }
    }
}

impl Adjacency {
    pub(super) fn nodes(&self) -> usize {
        self.starts.len() - 1
    }

    pub(super) fn range(&self, node: u32) -> std::ops::Range<usize> {
        self.starts[node as usize] as usize..self.starts[node as usize + 1] as usize
    }

    pub(super) fn target(&self, edge: usize) -> (u32, Label) {
        self.targets[edge]
    }
}

/// The process order: pairs each transaction that did not abort with the last committed one before it in its
/// process.
pub(super) fn process_pairs(transactions: &[Transaction]) -> Vec<(usize, usize)> {
    let mut order: Vec<usize> = (0..transactions.len()).collect();
    order.sort_by_key(|id| transactions[*id].invoked);
    let mut last: FastMap<u64, usize> = FastMap::default();
    let mut pairs = Vec::new();
    for id in order {
        let transaction = &transactions[id];
        let before = match transaction.status {
            Status::Committed { .. } => last.insert(transaction.process, id),
            // An unknown transaction follows its process's earlier ones, but it may commit after the later
            // ones.
            Status::Unknown => last.get(&transaction.process).copied(),
            Status::Aborted => None,
        };
        pairs.extend(before.map(|before| (before, id)));
    }
    pairs
}

/// The transitive reduction of the real-time order. The concurrency bounds the pairs per transaction.
pub(super) fn real_time_pairs(transactions: &[Transaction], ids: &[usize]) -> Vec<(usize, usize)> {
    let mut events: Vec<(u64, bool, usize)> = Vec::new();
    for &id in ids {
        let transaction = &transactions[id];
        if transaction.status == Status::Aborted {
            continue;
        }
        events.push((transaction.invoked, false, id));
        if let Some(at) = transaction.committed_at() {
            events.push((at.max(transaction.invoked), true, id));
        }
    }
    events.sort_unstable();
    // The latest completed transactions. Earlier ones follow by transitivity.
    let mut frontier: VecDeque<(u64, usize)> = VecDeque::new();
    let mut pairs = Vec::new();
    for (time, is_end, id) in events {
        if is_end {
            let invoked = transactions[id].invoked;
            frontier.drain(..frontier.partition_point(|(end, _)| *end < invoked));
            frontier.push_back((time, id));
        } else {
            pairs.extend(frontier.iter().map(|(_, before)| (*before, id)));
        }
    }
    pairs
}
