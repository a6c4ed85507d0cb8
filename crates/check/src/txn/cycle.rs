use std::collections::VecDeque;

use super::super::linear::intern::FastMap;
use super::components::Components;
use super::graph::{Adjacency, Graph, Kind, Label};
use super::{Anomaly, AnomalyKind, Edge};

/// The result of [`cycles`].
pub(super) struct Cycles {
    /// At most a few of each kind.
    pub(super) anomalies: Vec<Anomaly>,
    /// Whether all cycles were classified within the effort limit.
    pub(super) complete: bool,
    /// The strongly connected component of each transaction.
    pub(super) components: Vec<u32>,
}

/// Finds dependency cycles and classifies them as Adya's anomalies. The effort limit can leave a G-single
/// unclassified, but it never hides a cycle.
pub(super) fn cycles(graph: &mut Graph) -> Cycles {
    let adjacency = graph.adjacency();
    let mut anomalies: Vec<Anomaly> = Vec::new();
    let mut effort = EFFORT;
    let mut last = Vec::new();
    for (kind, marked) in LEVELS {
        // A G-single is a special case of G-nonadjacent, so it lies in the same components.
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
            let anomaly = to_anomaly(graph, &cycle);
            if marked == Kind::ReadWrite && !anomaly.edges.iter().any(is_read_write) {
                // Splitting the cycle left no anti-dependency, and such cycles were already searched for.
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

/// The kinds of cycle, each with the edge that it must contain. Within a component of the edges that a kind
/// allows, every edge lies on a cycle, so the first marked edge is enough. Only G-single, which has exactly
/// one anti-dependency, may need several tries. The last kind allows all edges.
const LEVELS: [(AnomalyKind, Kind); 5] = [
    (AnomalyKind::G0, Kind::WriteWrite),
    (AnomalyKind::G1c, Kind::WriteRead),
    (AnomalyKind::GSingle, Kind::ReadWrite),
    (AnomalyKind::GNonAdjacent, Kind::ReadWrite),
    (AnomalyKind::G2, Kind::ReadWrite),
];

/// The graph, restricted to the paths that one kind of cycle allows.
///
/// For G-nonadjacent, each node has two copies: one is entered by anti-dependencies, and one by other edges.
/// No anti-dependency leaves the former. An edge out of a hub counts as the edge that entered it.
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

/// Whether this edge may be on the path that closes a cycle of `kind`.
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
    /// The marked edges inside a component, as (source state, edge, target state).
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

    /// Finds a cycle through a marked edge, as nodes with their outgoing edges.
    fn any(&self, component: &[u32]) -> Option<Vec<Step>> {
        let mut all = u64::MAX;
        self.close_cycle(self.view, self.marked(component).next()?, &mut all)
    }

    /// Finds a cycle with exactly one marked edge.
    fn single(&self, component: &[u32], effort: &mut u64) -> Option<Vec<Step>> {
        let plain = View { kind: AnomalyKind::GSingle, ..self.view };
        for (from, edge, to) in self.marked(component) {
            let from = self.view.node(from);
            let to = self.view.node(to);
            let cycle = self.close_cycle(plain, (from, edge, to), effort);
            if cycle.is_some() || *effort == 0 {
                return cycle;
            }
        }
        None
    }

    /// Closes a cycle through an edge with the shortest path back, found by breadth-first search.
    fn close_cycle(
        &self,
        view: View<'_>,
        (from, edge, to): (u32, usize, u32),
        effort: &mut u64,
    ) -> Option<Vec<Step>> {
        let mut before: FastMap<u32, Step> = FastMap::default();
        let mut queue = VecDeque::from([to]);
        while let Some(state) = queue.pop_front() {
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
                if self.shares_component(view, next, from) && next != to && !before.contains_key(&next) {
                    before.insert(next, (state, view.adjacency.target(edge).1));
                    queue.push_back(next);
                }
            }
            if *effort == 0 {
                return None;
            }
        }
        None
    }

    /// Whether any copy of `a` is in the component of `b`. A path without anti-dependencies enters only the
    /// first copy of a node, unless it starts at a hub. An anti-dependency enters a hub's second copy, which
    /// leads to the second copies of the hub's successors.
    fn shares_component(&self, view: View<'_>, a: u32, b: u32) -> bool {
        let scale = (self.view.copies() / view.copies()) as usize;
        let home = self.components[b as usize * scale];
        (0..scale).any(|copy| self.components[a as usize * scale + copy] == home)
    }
}

fn to_anomaly(graph: &Graph, cycle: &[Step]) -> Anomaly {
    let mut transactions = Vec::new();
    let mut edges = Vec::new();
    // Hubs are left out: the edge into a hub carries the dependency.
    let first = cycle.iter().position(|(node, _)| (*node as usize) < graph.transactions).unwrap_or(0);
    for index in 0..cycle.len() {
        let (node, label) = cycle[(first + index) % cycle.len()];
        if (node as usize) < graph.transactions {
            transactions.push(node as usize);
            edges.push(graph.edge(label));
        }
    }
    while split_at_repeat(&mut transactions, &mut edges) {}
    let detail = format!("a cycle of {} transactions", transactions.len());
    Anomaly { kind: classify(&edges), transactions, edges, proofs: Vec::new(), detail }
}

/// Splits a cycle that visits a transaction twice, which can happen when nodes have two copies. Keeps a half
/// that has no adjacent anti-dependencies at the split. Returns false if no transaction repeats.
fn split_at_repeat(transactions: &mut Vec<usize>, edges: &mut Vec<Edge>) -> bool {
    let mut places = FastMap::default();
    let repeat = transactions.iter().enumerate().find_map(|(at, id)| Some((places.insert(*id, at)?, at)));
    let Some((first, second)) = repeat else { return false };
    let inner = &edges[first..second];
    let adjacent = inner.first().is_some_and(is_read_write) && inner.last().is_some_and(is_read_write);
    let outer_adjacent =
        is_read_write(&edges[second]) && is_read_write(&edges[(first + edges.len() - 1) % edges.len()]);
    // If both halves qualify, prefer one that still has an anti-dependency.
    if !adjacent && (outer_adjacent || inner.iter().any(is_read_write)) {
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

/// The most severe anomaly that the cycle shows, which can differ from the kind that was searched for.
fn classify(edges: &[Edge]) -> AnomalyKind {
    let adjacent = edges
        .iter()
        .zip(edges.iter().cycle().skip(1))
        .any(|(edge, next)| is_read_write(edge) && is_read_write(next));
    match edges.iter().filter(|edge| is_read_write(edge)).count() {
        0 if edges.iter().any(|edge| matches!(edge, Edge::WriteRead(_))) => AnomalyKind::G1c,
        0 => AnomalyKind::G0,
        1 => AnomalyKind::GSingle,
        _ if adjacent => AnomalyKind::G2,
        _ => AnomalyKind::GNonAdjacent,
    }
}

/// The maximum number reported per kind of anomaly.
const CYCLES_MAX: usize = 16;
/// The maximum number of edges that all G-single searches together may visit.
const EFFORT: u64 = 50_000_000;
