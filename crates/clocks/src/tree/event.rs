//! Event trees: how many events are known over each part of the interval (section 5 of the paper).

use alloc::vec;
use alloc::vec::Vec;
use core::fmt;

use super::bits::{BitReader, BitWriter};
use super::identity::{ALL, Identity, NONE, children as id_children};
use super::{DEPTH_MAX, NODES_MAX};
use crate::Error;

/// A node in preorder: its event count relative to its parent, and the size of its subtree. Trees are in
/// normal form: one of two siblings has count zero, and sibling leaves differ.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
struct Node {
    events: u64,
    size: u32,
}

#[derive(Clone, PartialEq, Eq, Hash)]
pub(super) struct Events(Vec<Node>);

/// The maximum event count, so that no sum along a path can overflow.
const EVENTS_MAX: u64 = (1 << 62) - 1;
/// The maximum increase of any event count in one join.
pub(super) const STEP_MAX: u64 = 1 << 48;

impl Events {
    pub(super) fn none() -> Self {
        Self(vec![leaf(0)])
    }

    /// Whether this history is contained in `other`: the paper's `leq`.
    pub(super) fn leq(&self, other: &Self) -> bool {
        leq(&self.0, 0, &other.0, 0)
    }

    /// Merges `other`, provided that the owner of `id` still has room for an event, in both counts and nodes.
    pub(super) fn join(&mut self, other: &Self, id: &Identity) -> Result<(), Error> {
        if other.leq(self) {
            return self.check_room(id);
        }
        let mine = max(&self.0);
        let received = max(&other.0);
        let limit = (mine + STEP_MAX).min(EVENTS_MAX - 1);
        if received > limit.max(mine) {
            return Err(Error::StepTooFar { received, limit });
        }
        if self.leq(other) {
            other.check_room(id)?;
            self.0.clone_from(&other.0);
            return Ok(());
        }
        let mut out = Vec::with_capacity(self.0.len() + other.0.len());
        join(&self.0, 0, &other.0, 0, 0, &mut out);
        let both = Self(out);
        both.check_room(id)?;
        *self = both;
        Ok(())
    }

    /// Checks that the next event of the owner of `id` fits, with the nodes that it may need. Later events
    /// need none, because filling frees as many nodes as they take.
    pub(super) fn check_room(&self, id: &Identity) -> Result<(), Error> {
        let free = NODES_MAX.checked_sub(self.0.len());
        // Skip the check far from the limit.
        let fits = free.is_some_and(|free| free >= 2 * DEPTH_MAX || free >= self.new_nodes(id));
        if fits { Ok(()) } else { Err(Error::TreeTooLarge { limit: NODES_MAX }) }
    }

    /// How many nodes the next event of the owner of `id` may add: two for each new level.
    fn new_nodes(&self, id: &Identity) -> usize {
        cost(id.nodes(), 0, Some(&self.0)).map_or(0, |(cost, _)| 2 * (cost / NEW_LEVEL) as usize)
    }

    /// Records an event of the owner of `id`: by the paper's fill if that simplifies the tree, and otherwise
    /// by the grow that adds the fewest nodes.
    pub(super) fn record_event(&mut self, id: &Identity) -> Result<(), Error> {
        if can_fill(id.nodes(), &self.0) {
            let mut out = Vec::with_capacity(self.0.len());
            fill(id.nodes(), &self.0, &mut out);
            self.0 = out;
            return Ok(());
        }
        self.grow(id.nodes())
    }

    fn grow(&mut self, id: &[u32]) -> Result<(), Error> {
        let Some((_, target)) = cost(id, 0, Some(&self.0)) else { return Err(Error::Anonymous) };
        let point = self.descend(id, target, 0);
        if point.events >= EVENTS_MAX {
            return Err(Error::Exhausted);
        }
        if point.path.is_empty() {
            self.0[point.at].events += 1;
            return Ok(());
        }
        let more = 2 * point.path.len();
        debug_assert!(self.0.len() + more <= NODES_MAX, "whatever changes a clock leaves room for an event");
        self.descend(id, target, more as u32);
        let events = self.0[point.at].events;
        self.0.splice(point.at..=point.at, expand_leaf(events, &point.path));
        Ok(())
    }

    /// Follows `id` towards its leaf at `target`, as far as the tree goes. Adds `more` to the size of each
    /// inner node on the path.
    fn descend(&mut self, id: &[u32], target: usize, more: u32) -> GrowthPoint {
        let mut id_at = 0;
        let mut point = GrowthPoint { at: 0, events: self.0[0].events, path: Vec::new() };
        while id[id_at] != ALL {
            let left = id_at + 1;
            let right = left + id[left].max(1) as usize;
            let goes_right = target >= right;
            id_at = if goes_right { right } else { left };
            if point.path.is_empty() && self.0[point.at].size > 1 {
                let left = point.at + 1;
                let right = left + self.0[left].size as usize;
                self.0[point.at].size += more;
                point.at = if goes_right { right } else { left };
                point.events += self.0[point.at].events;
            } else {
                point.path.push(goes_right);
            }
        }
        point
    }

    pub(super) fn write_to(&self, bits: &mut BitWriter) {
        for node in &self.0 {
            bits.put(u64::from(node.size > 1), 1);
            bits.put_number(node.events);
        }
    }

    pub(super) fn read_from(bits: &mut BitReader<'_>) -> Result<Self, Error> {
        let mut out = Vec::new();
        read(bits, &mut out, 0, 0)?;
        Ok(Self(out))
    }
}

/// Where to count an event: at a leaf, or at the end of a new path below it.
struct GrowthPoint {
    /// The index of the leaf.
    at: usize,
    /// The leaf's count, including those of its ancestors.
    events: u64,
    /// The turns below the leaf. Right turns are true.
    path: Vec<bool>,
}

/// Expands a leaf into a tree with one more event at the end of `path`.
fn expand_leaf(events: u64, path: &[bool]) -> Vec<Node> {
    let mut out = Vec::with_capacity(2 * path.len() + 1);
    for (level, goes_right) in path.iter().enumerate() {
        let size = 2 * (path.len() - level) as u32 + 1;
        out.push(Node { events: if level == 0 { events } else { 0 }, size });
        if *goes_right {
            out.push(leaf(0));
        }
    }
    out.push(leaf(1));
    out.extend(path.iter().filter(|goes_right| !**goes_right).map(|_| leaf(0)));
    out
}

impl fmt::Display for Events {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        show(&self.0, f)
    }
}

fn leaf(events: u64) -> Node {
    Node { events, size: 1 }
}

/// The two subtrees of an inner node.
fn children(node: &[Node]) -> (&[Node], &[Node]) {
    node[1..].split_at(node[1].size as usize)
}

/// Whether `a`, offset by `a_base`, is nowhere above `b`, offset by `b_base`.
fn leq(a: &[Node], a_base: u64, b: &[Node], b_base: u64) -> bool {
    let a_events = a_base + a[0].events;
    let b_events = b_base + b[0].events;
    // A node's own count is the minimum of its subtree.
    if a_events > b_events {
        return false;
    }
    if a.len() == 1 {
        return true;
    }
    let (a_left, a_right) = children(a);
    if b.len() == 1 {
        return leq(a_left, a_events, b, b_base) && leq(a_right, a_events, b, b_base);
    }
    let (b_left, b_right) = children(b);
    leq(a_left, a_events, b_left, b_events) && leq(a_right, a_events, b_right, b_events)
}

/// Writes the higher of `a` and `b` everywhere, relative to `base`.
fn join(a: &[Node], a_base: u64, b: &[Node], b_base: u64, base: u64, out: &mut Vec<Node>) {
    let a_events = a_base + a[0].events;
    let b_events = b_base + b[0].events;
    // A leaf that does not exceed the other tree's minimum changes nothing.
    let is_a_covered = a.len() == 1 && a_events <= b_events;
    let is_b_covered = b.len() == 1 && b_events <= a_events;
    if is_a_covered || is_b_covered {
        let (node, events) = if is_a_covered { (b, b_events) } else { (a, a_events) };
        out.push(Node { events: events - base, ..node[0] });
        return out.extend_from_slice(&node[1..]);
    }
    let at = out.len();
    let least = a_events.min(b_events);
    out.push(leaf(least - base));
    let (a_left, a_right) = halves(a);
    let (b_left, b_right) = halves(b);
    join(a_left, a_events, b_left, b_events, least, out);
    join(a_right, a_events, b_right, b_events, least, out);
    normalize(out, at);
}

/// Normalizes the nodes written from `at` on into an inner node.
fn normalize(out: &mut Vec<Node>, at: usize) {
    let left = at + 1;
    let right = left + out[left].size as usize;
    let least = out[left].events.min(out[right].events);
    out[at].events += least;
    if out.len() == at + 3 && out[left].events == out[right].events {
        out.truncate(at + 1);
        out[at].size = 1;
        return;
    }
    out[left].events -= least;
    out[right].events -= least;
    out[at].size = (out.len() - at) as u32;
}

/// The two subtrees. A leaf is treated as two equal leaves.
fn halves(node: &[Node]) -> (&[Node], &[Node]) {
    if node.len() == 1 { (&LEAF, &LEAF) } else { children(node) }
}

const LEAF: [Node; 1] = [Node { events: 0, size: 1 }];

fn max(node: &[Node]) -> u64 {
    if node.len() == 1 {
        return node[0].events;
    }
    let (left, right) = children(node);
    node[0].events + max(left).max(max(right))
}

/// Whether [`fill`] would change anything.
fn can_fill(id: &[u32], node: &[Node]) -> bool {
    if id[0] == NONE || node.len() == 1 {
        return false;
    }
    if id[0] == ALL {
        return true;
    }
    let (id_left, id_right) = id_children(id);
    let (left, right) = children(node);
    can_fill(id_left, left)
        || can_fill(id_right, right)
        || (id_left[0] == ALL && left[0].events < right[0].events)
        || (id_right[0] == ALL && right[0].events < left[0].events)
}

/// The paper's fill: raises the fully owned parts where that simplifies the tree.
fn fill(id: &[u32], node: &[Node], out: &mut Vec<Node>) {
    if id[0] == NONE || node.len() == 1 {
        return out.extend_from_slice(node);
    }
    if id[0] == ALL {
        return out.push(leaf(max(node)));
    }
    let (id_left, id_right) = id_children(id);
    let (left, right) = children(node);
    let at = out.len();
    out.push(leaf(node[0].events));
    if id_left[0] == ALL {
        out.push(leaf(0));
        fill(id_right, right, out);
        out[at + 1].events = max(left).max(out[at + 2].events);
    } else {
        fill(id_left, left, out);
        if id_right[0] == ALL {
            out.push(leaf(max(right).max(out[at + 1].events)));
        } else {
            fill(id_right, right, out);
        }
    }
    normalize(out, at);
}

/// The minimum cost of an event for the owner of `id`, and the position in `id` of the owned leaf to count it
/// at. `None` if nothing is owned. A new level costs more than any number of existing ones. Without a node,
/// all levels are new.
fn cost(id: &[u32], at: usize, node: Option<&[Node]>) -> Option<(u64, usize)> {
    match id[0] {
        NONE => None,
        ALL => Some((0, at)),
        _ => {
            let (id_left, id_right) = id_children(id);
            let inner = node.filter(|node| node.len() > 1).map(children);
            let level = if inner.is_some() { 1 } else { NEW_LEVEL };
            let left = cost(id_left, at + 1, inner.map(|(left, _)| left));
            let right = cost(id_right, at + 1 + id_left.len(), inner.map(|(_, right)| right));
            let best = match (left, right) {
                (Some(left), Some(right)) => Some(if left.0 < right.0 { left } else { right }),
                (left, right) => left.or(right),
            };
            best.map(|(cost, place)| (cost + level, place))
        }
    }
}

const NEW_LEVEL: u64 = 1 << 32;

fn read(bits: &mut BitReader<'_>, out: &mut Vec<Node>, base: u64, depth: usize) -> Result<(), Error> {
    if out.len() >= NODES_MAX {
        return Err(bits.malformed("too many nodes"));
    }
    let inner = bits.bit()?;
    let events = bits.number()?;
    let total = base.checked_add(events).filter(|total| *total <= EVENTS_MAX);
    let total = total.ok_or(bits.malformed("too many events"))?;
    let at = out.len();
    out.push(leaf(events));
    if !inner {
        return Ok(());
    }
    if depth == DEPTH_MAX {
        return Err(bits.malformed("too many levels"));
    }
    read(bits, out, total, depth + 1)?;
    read(bits, out, total, depth + 1)?;
    normalize(out, at);
    // Normalizing changes a tree only if it is not in normal form.
    let same = out.len() > at + 1 && out[at].events == events;
    if same { Ok(()) } else { Err(bits.malformed("not in normal form")) }
}

fn show(node: &[Node], f: &mut fmt::Formatter<'_>) -> fmt::Result {
    if node.len() == 1 {
        return write!(f, "{}", node[0].events);
    }
    let (left, right) = children(node);
    write!(f, "({}, ", node[0].events)?;
    show(left, f)?;
    f.write_str(", ")?;
    show(right, f)?;
    f.write_str(")")
}
