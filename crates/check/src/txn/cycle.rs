use std::collections::VecDeque;

use super::super::linear::intern::QuickMap;
use super::components::Components;
use super::graph::{Adjacency, Graph, Kind, Label};
use super::{Anomaly, AnomalyKind, Edge};

/// What [`cycles`] found.
pub(super) struct Cycles {
    /// At most a few of each kind.
    pub(super) anomalies: Vec<Anomaly>,
    /// Whether all cycles were classified within the effort limit.
    pub(super) complete: bool,
    /// For each transaction a number that it shares with those with which it lies on a cycle.
    pub(super) components: Vec<u32>,
}

/// The cycles of a graph. Whether there is a cycle that a kind stands for is always found out.
pub(super) fn cycles(graph: &mut Graph) -> Cycles {
    let adjacency = graph.adjacency();
    let mut anomalies: Vec<Anomaly> = Vec::new();
    let mut effort = EFFORT;
    let mut last = Vec::new();
    for (kind, marked) in LEVELS {
        // One G-single lies where anti-dependencies that do not meet lie on cycles.
        let shape = if kind == AnomalyKind::GSingle { AnomalyKind::GNonAdjacent } else { kind };
        let view = View { adjacency: &adjacency, kind: shape };
        let components = Components::new(
            view.nodes(),
            |state| adjacency.range(view.node(state)),
            |state, edge| view.next(state, edge),
        );
        let search = Search { view, components: &components.of, marked };
        let mut found = 0;
        for component in components.groups() {
            let cycle = if kind == AnomalyKind::GSingle {
                search.single(&component, &mut effort)
            } else {
                search.any(&component)
            };
            let Some(cycle) = cycle else { continue };
            let anomaly = told(graph, &cycle);
            if marked == Kind::ReadWrite && !anomaly.edges.iter().any(is_read_write) {
                // What is left of a cycle that was cut is of a kind that was looked for already.
                continue;
            }
            if !anomalies.contains(&anomaly) {
                anomalies.push(anomaly);
                found += 1;
            }
            if found == CYCLES_MAX {
                break;
            }
        }
        last = components.of;
    }
    Cycles { anomalies, complete: effort > 0, components: last }
}

/// The kinds of cycles, and an edge that each must have. In a component of the edges that a kind allows every
/// edge lies on a cycle, so the first one that is marked is enough. Only for G-single, whose cycles have one
/// anti-dependency and no more, several may have to be tried. The last allows all edges.
const LEVELS: [(AnomalyKind, Kind); 5] = [
    (AnomalyKind::G0, Kind::WriteWrite),
    (AnomalyKind::G1c, Kind::WriteRead),
    (AnomalyKind::GSingle, Kind::ReadWrite),
    (AnomalyKind::GNonAdjacent, Kind::ReadWrite),
    (AnomalyKind::G2, Kind::ReadWrite),
];

/// A graph as a kind of cycle sees it.
///
/// For G-nonadjacent each node is there twice, as one that an anti-dependency led to and as one that another edge
/// led to: from the former no anti-dependency leads on. A hub only passes on what led into it.
#[derive(Clone, Copy)]
struct View<'a> {
    adjacency: &'a Adjacency,
    kind: AnomalyKind,
}

impl View<'_> {
    fn copies(&self) -> u32 {
        if self.kind == AnomalyKind::GNonAdjacent { 2 } else { 1 }
    }

    fn nodes(&self) -> usize {
        self.adjacency.nodes() * self.copies() as usize
    }

    fn node(&self, state: u32) -> u32 {
        state / self.copies()
    }

    fn next(&self, state: u32, edge: usize) -> Option<u32> {
        let (to, label) = self.adjacency.target(edge);
        if self.copies() == 1 {
            return allows(self.kind, label).then_some(to);
        }
        let was_read_write = state % 2 == 1;
        let is_read_write = match label.kind {
            Kind::Hub => was_read_write,
            Kind::ReadWrite if was_read_write => return None,
            kind => kind == Kind::ReadWrite,
        };
        Some(to * 2 + u32::from(is_read_write))
    }
}

/// Whether such an edge may lie on a path that closes a cycle of the kind.
fn allows(kind: AnomalyKind, label: Label) -> bool {
    match kind {
        AnomalyKind::G0 => !matches!(label.kind, Kind::WriteRead | Kind::ReadWrite),
        AnomalyKind::G2 => true,
        _ => label.kind != Kind::ReadWrite,
    }
}

struct Search<'a> {
    view: View<'a>,
    components: &'a [u32],
    marked: Kind,
}

type Step = (u32, Label);

impl Search<'_> {
    /// The marked edges inside a component: from which state, by which edge, to which.
    fn marked<'s>(&'s self, component: &'s [u32]) -> impl Iterator<Item = (u32, usize, u32)> + 's {
        component.iter().flat_map(move |&from| {
            self.view.adjacency.range(self.view.node(from)).filter_map(move |edge| {
                let to = self.view.next(from, edge)?;
                let (_, label) = self.view.adjacency.target(edge);
                let is_inside = self.components[to as usize] == self.components[from as usize];
                (is_inside && label.kind == self.marked).then_some((from, edge, to))
            })
        })
    }

    /// A cycle through a marked edge: each node with the edge out of it.
    fn any(&self, component: &[u32]) -> Option<Vec<Step>> {
        let mut all = u64::MAX;
        self.closed(self.view, self.marked(component).next()?, &mut all)
    }

    /// A cycle through a marked edge and no other of its kind.
    fn single(&self, component: &[u32], effort: &mut u64) -> Option<Vec<Step>> {
        let plain = View { kind: AnomalyKind::GSingle, ..self.view };
        for (from, edge, to) in self.marked(component) {
            let (from, to) = (self.view.node(from), self.view.node(to));
            let cycle = self.closed(plain, (from, edge, to), effort);
            if cycle.is_some() || *effort == 0 {
                return cycle;
            }
        }
        None
    }

    /// The edge with a shortest path back, breadth first.
    fn closed(
        &self,
        view: View<'_>,
        (from, edge, to): (u32, usize, u32),
        effort: &mut u64,
    ) -> Option<Vec<Step>> {
        let mut before: QuickMap<u32, Step> = QuickMap::default();
        let mut waiting = VecDeque::from([to]);
        while let Some(state) = waiting.pop_front() {
            if state == from {
                let mut cycle = Vec::new();
                let mut at = from;
                while at != to {
                    let (state, label) = before[&at];
                    cycle.push((view.node(state), label));
                    at = state;
                }
                cycle.push((view.node(from), view.adjacency.target(edge).1));
                cycle.reverse();
                return Some(cycle);
            }
            for edge in view.adjacency.range(view.node(state)) {
                *effort = effort.saturating_sub(1);
                let Some(next) = view.next(state, edge) else { continue };
                if self.is_near(view, next, from) && next != to && !before.contains_key(&next) {
                    before.insert(next, (state, view.adjacency.target(edge).1));
                    waiting.push_back(next);
                }
            }
            if *effort == 0 {
                return None;
            }
        }
        None
    }

    /// Whether any copy of the first belongs to the component of the second. A path without anti-dependencies leads
    /// to no other copy of a node than the first, but for a hub: what an anti-dependency led to is its other one,
    /// and so it is with what that leads to.
    fn is_near(&self, view: View<'_>, a: u32, b: u32) -> bool {
        let scale = (self.view.copies() / view.copies()) as usize;
        let home = self.components[b as usize * scale];
        (0..scale).any(|copy| self.components[a as usize * scale + copy] == home)
    }
}

fn told(graph: &Graph, cycle: &[Step]) -> Anomaly {
    let mut transactions = Vec::new();
    let mut edges = Vec::new();
    // A hub only passes on what led into it.
    let first = cycle.iter().position(|(node, _)| (*node as usize) < graph.transactions).unwrap_or(0);
    for index in 0..cycle.len() {
        let (node, label) = cycle[(first + index) % cycle.len()];
        if (node as usize) < graph.transactions {
            transactions.push(node as usize);
            edges.push(graph.edge(label));
        }
    }
    while cut(&mut transactions, &mut edges) {}
    let detail = format!("a cycle of {} transactions", transactions.len());
    Anomaly { kind: named(&edges), transactions, edges, proofs: Vec::new(), detail }
}

/// Makes two cycles of one that passes a transaction twice, which it may do where transactions have two copies, and
/// keeps one in which anti-dependencies do not meet there, either. False if there is no such transaction.
fn cut(transactions: &mut Vec<usize>, edges: &mut Vec<Edge>) -> bool {
    let mut places = QuickMap::default();
    let repeat = transactions.iter().enumerate().find_map(|(at, id)| Some((places.insert(*id, at)?, at)));
    let Some((first, second)) = repeat else { return false };
    let inner = &edges[first..second];
    let meet = inner.first().is_some_and(is_read_write) && inner.last().is_some_and(is_read_write);
    let outer_meets =
        is_read_write(&edges[second]) && is_read_write(&edges[(first + edges.len() - 1) % edges.len()]);
    // Where either will do, the one that still is what was looked for.
    if !meet && (outer_meets || inner.iter().any(is_read_write)) {
        transactions.truncate(second);
        transactions.drain(..first);
        edges.truncate(second);
        edges.drain(..first);
    } else {
        transactions.drain(first..second);
        edges.drain(first..second);
    }
    true
}

fn is_read_write(edge: &Edge) -> bool {
    matches!(edge, Edge::ReadWrite(_))
}

/// The worst kind that the cycle is an example of, which may be another than it was looked for by.
fn named(edges: &[Edge]) -> AnomalyKind {
    let meet = edges
        .iter()
        .zip(edges.iter().cycle().skip(1))
        .any(|(edge, next)| is_read_write(edge) && is_read_write(next));
    match edges.iter().filter(|edge| is_read_write(edge)).count() {
        0 if edges.iter().any(|edge| matches!(edge, Edge::WriteRead(_))) => AnomalyKind::G1c,
        0 => AnomalyKind::G0,
        1 => AnomalyKind::GSingle,
        _ if meet => AnomalyKind::G2,
        _ => AnomalyKind::GNonAdjacent,
    }
}

/// The maximum number reported per kind of anomaly.
const CYCLES_MAX: usize = 16;
/// Edges that the searches for G-singles may walk over together.
const EFFORT: u64 = 50_000_000;
