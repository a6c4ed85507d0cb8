use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::ops::Range;

use super::super::linear::intern::FastMap;
use super::super::value::Value;
use super::constraints::{Constraint, Constraints, Ranked};
use super::{BrokenGuarantee, Guarantee, Log, SessionError, Step};

/// The versions in a reference order, which keeps each write after its session's earlier reads and writes. A
/// session's constraints are satisfiable unless they close a cycle with those common edges.
///
/// Each cycle lies within the spans of edges that point backward in the reference order, so only those are
/// searched.
pub(super) struct Order<'a> {
    /// The position of each version.
    versions: FastMap<(usize, &'a Value), usize>,
    /// For each position, those that directly precede it for all sessions.
    common: Vec<Vec<usize>>,
    broken: Vec<BrokenGuarantee>,
    cycles: usize,
}

/// An edge from the position of a version to that of one that must be later.
type Edge<'a> = (usize, usize, Constraint<'a>);

impl<'a> Order<'a> {
    pub(super) fn new(log: &'a Log<'a>) -> Result<Self, SessionError> {
        let mut this =
            Self { versions: FastMap::default(), common: Vec::new(), broken: Vec::new(), cycles: 0 };
        let steps = log.sessions.iter().flatten();
        let writes: Vec<&Step<'a>> = steps.clone().filter(|step| step.is_write).collect();
        for (number, write) in writes.iter().enumerate() {
            let other = this.versions.insert((write.object, write.value), number);
            if other.is_some() || *write.value == Value::Nil {
                return Err(SessionError::NotDifferentiated(writes[other.unwrap_or(number)].id, write.id));
            }
        }
        // When each version was first acknowledged or read.
        let mut seen = vec![NEVER; writes.len()];
        for step in steps.filter(|step| step.is_known && *step.value != Value::Nil) {
            let guarantee = Guarantee::NoThinAir;
            let id = step.id;
            match this.position(step) {
                Some(version) => seen[version] = seen[version].min(step.time),
                None => this.broken.push(BrokenGuarantee { guarantee, first: id, second: id, seen: None }),
            }
        }
        this.common = vec![Vec::new(); writes.len()];
        let edges = this.common_edges(log, &seen);
        let edges = this.break_cycles(0..writes.len(), edges);
        let mut positions = vec![0; writes.len()];
        for (position, version) in topological(&seen, &edges).into_iter().enumerate() {
            positions[version] = position;
        }
        this.versions.values_mut().for_each(|version| *version = positions[*version]);
        for (from, to, _) in edges {
            this.common[positions[to]].push(positions[from]);
        }
        Ok(this)
    }

    fn common_edges(&self, log: &'a Log<'a>, seen: &[usize]) -> Vec<Edge<'a>> {
        let mut edges = Vec::new();
        for steps in &log.sessions {
            // The last known write and what was read since; all before is implied by that write.
            let mut before: BTreeMap<usize, &Step<'a>> = BTreeMap::new();
            for newer in steps {
                let Some(to) = self.position(newer).filter(|to| seen[*to] != NEVER) else { continue };
                if newer.is_write {
                    let constraint = |older| Constraint { older, newer, through: None };
                    edges.extend(before.iter().map(|(from, older)| (*from, to, constraint(*older))));
                }
                match (newer.is_known, newer.is_write) {
                    (true, true) => before = BTreeMap::from([(to, newer)]),
                    (true, false) => _ = before.entry(to).or_insert(newer),
                    (false, _) => {}
                }
            }
        }
        edges
    }

    /// Finds all broken guarantees.
    pub(super) fn violations(mut self, log: &'a Log<'a>) -> Vec<BrokenGuarantee> {
        let ranked = Ranked::new(log, |step| self.position(step));
        for session in 0..log.sessions.len() {
            let mut spans: Vec<Range<usize>> = Vec::new();
            let mut constraints = ranked.constraints(session);
            constraints.retain(|constraints| !constraints.newer.is_write);
            for constraints in &constraints {
                match (self.position(constraints.newer), constraints.highest().flatten()) {
                    (Some(to), Some(from)) if to < from => spans.push(to..from + 1),
                    (None, _) if *constraints.newer.value == Value::Nil => {
                        self.broken.extend(
                            constraints
                                .at_least(Some(0))
                                .next()
                                .map(|(_, constraint)| constraint.violation()),
                        );
                    }
                    _ => {}
                }
            }
            if self.cycles < CYCLES_MAX {
                self.check_spans(merged(spans), &constraints);
            }
        }
        self.broken
    }

    fn check_spans(&mut self, spans: Vec<Range<usize>>, constraints: &[Constraints<'_, 'a, Option<usize>>]) {
        let mut edges: Vec<Vec<Edge<'a>>> = vec![Vec::new(); spans.len()];
        for constraints in constraints {
            let Some(to) = self.position(constraints.newer) else { continue };
            let place = spans.partition_point(|span| span.end <= to);
            let Some(span) = spans.get(place).filter(|span| span.contains(&to)) else { continue };
            let inside = constraints
                .at_least(Some(span.start))
                .filter_map(|(from, constraint)| Some((from?, to, constraint)));
            edges[place].extend(inside.filter(|(from, ..)| *from != to));
        }
        for (span, edges) in spans.into_iter().zip(edges) {
            self.break_cycles(span, edges);
        }
    }

    fn position(&self, step: &Step<'_>) -> Option<usize> {
        self.versions.get(&(step.object, step.value)).copied()
    }

    /// Blames and removes each edge that closes a cycle with those of earlier operations. Returns the other
    /// edges.
    fn break_cycles(&mut self, span: Range<usize>, mut edges: Vec<Edge<'a>>) -> Vec<Edge<'a>> {
        edges.sort_by_key(|(_, _, constraint)| constraint.newer.id);
        let mut acyclic = 0;
        while self.cycles < CYCLES_MAX && self.has_cycle(&span, &edges) {
            let suspects: Vec<usize> = (acyclic..edges.len()).collect();
            acyclic += suspects.partition_point(|last| !self.has_cycle(&span, &edges[..=*last]));
            let (_, _, blamed) = edges.remove(acyclic);
            // Other edges may blame the same operation for the same guarantee, so drop those too.
            let identity =
                |constraint: &Constraint<'_>| (constraint.newer.id, constraint.violation().guarantee);
            let later = edges.split_off(acyclic);
            edges.extend(
                later.into_iter().filter(|(_, _, constraint)| identity(constraint) != identity(&blamed)),
            );
            self.broken.push(blamed.violation());
            self.cycles += 1;
        }
        edges
    }

    /// Whether `edges` close a cycle with the common edges inside `span`.
    fn has_cycle(&self, span: &Range<usize>, edges: &[Edge<'a>]) -> bool {
        let common = span.clone().flat_map(|to| self.common[to].iter().map(move |from| (*from, to)));
        let all =
            common.filter(|(from, _)| *from >= span.start).chain(edges.iter().map(|edge| (edge.0, edge.1)));
        let mut graph = Graph::new(span.len(), all.map(|(from, to)| (from - span.start, to - span.start)));
        let mut ready: Vec<usize> = graph.sources().collect();
        let mut left = span.len();
        while let Some(from) = ready.pop() {
            left -= 1;
            graph.remove(from, |to| ready.push(to));
        }
        left > 0
    }
}

/// The versions in an order that respects `edges` and otherwise `times`. Those after a cycle come last.
fn topological(times: &[usize], edges: &[Edge<'_>]) -> Vec<usize> {
    let mut graph = Graph::new(times.len(), edges.iter().map(|edge| (edge.0, edge.1)));
    let mut ready: BinaryHeap<_> =
        graph.sources().map(|version| Reverse((times[version], version))).collect();
    let mut order = Vec::with_capacity(times.len());
    while let Some(Reverse((_, version))) = ready.pop() {
        order.push(version);
        graph.remove(version, |next| ready.push(Reverse((times[next], next))));
    }
    order.extend((0..times.len()).filter(|version| graph.incoming[*version] > 0));
    order
}

/// Joins overlapping spans, and sorts them.
fn merged(mut spans: Vec<Range<usize>>) -> Vec<Range<usize>> {
    spans.sort_unstable_by_key(|span| span.start);
    spans.dedup_by(|next, last| {
        let overlaps = next.start < last.end;
        if overlaps {
            last.end = last.end.max(next.end);
        }
        overlaps
    });
    spans
}

/// A graph from which nodes without predecessors are removed one by one (Kahn's algorithm).
struct Graph {
    incoming: Vec<u32>,
    /// The edges out of each node are a linked list.
    first: Vec<Option<usize>>,
    links: Vec<(usize, Option<usize>)>,
}

impl Graph {
    fn new(nodes: usize, edges: impl Iterator<Item = (usize, usize)>) -> Self {
        let mut this = Self { incoming: vec![0; nodes], first: vec![None; nodes], links: Vec::new() };
        for (edge, (from, to)) in edges.enumerate() {
            this.incoming[to] += 1;
            this.links.push((to, this.first[from].replace(edge)));
        }
        this
    }

    fn sources(&self) -> impl Iterator<Item = usize> {
        (0..self.incoming.len()).filter(|node| self.incoming[*node] == 0)
    }

    /// Removes the edges out of `from`, and reports each node that has no predecessor left.
    fn remove(&mut self, from: usize, mut ready: impl FnMut(usize)) {
        while let Some((to, next)) = self.first[from].map(|edge| self.links[edge]) {
            self.first[from] = next;
            self.incoming[to] -= 1;
            if self.incoming[to] == 0 {
                ready(to);
            }
        }
    }
}

const NEVER: usize = usize::MAX;
/// The maximum number of cycles to report.
const CYCLES_MAX: usize = 64;
