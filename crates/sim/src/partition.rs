use std::collections::BTreeSet;
use std::fmt;

use quorate_core::{NodeId, Rng};

/// A network partition: a set of directed links that drop all messages.
///
/// ```
/// use quorate_sim::links::{Partition, PartitionKind};
/// use quorate_sim::{NodeId, Rng};
///
/// let nodes = [1, 2, 3].map(NodeId::new);
/// let partition = Partition::draw(PartitionKind::Isolate, &nodes, &mut Rng::from_seed(7));
/// assert_eq!(partition.cuts.len(), 4); // Two peers, both directions.
/// ```
#[doc(alias("netsplit", "split brain"))]
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Partition {
    /// The shape, used as a label in traces.
    pub kind: PartitionKind,
    /// The cut links, as `(from, to)`.
    pub cuts: BTreeSet<(NodeId, NodeId)>,
}

/// The shape of a network partition.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash)]
pub enum PartitionKind {
    /// Two sides of about the same size.
    Halves,
    /// One node can neither send nor receive.
    Isolate,
    /// One node can send but not receive.
    Deaf,
    /// One node can receive but not send.
    Mute,
    /// Two sides that cannot reach each other, and one node connected to both.
    Bridge,
    /// Random pairs of nodes are disconnected in both directions.
    Partial,
    /// Random directed links are cut.
    #[doc(alias = "asymmetric partition")]
    OneWay,
    /// Nodes form a line and reach only their neighbours, which can cause endless elections (Howard and
    /// Abraham, *Raft does not guarantee liveness in the face of network faults*, 2020).
    Chain,
}

impl PartitionKind {
    /// All shapes.
    pub const ALL: [Self; 8] = [
        Self::Halves,
        Self::Isolate,
        Self::Deaf,
        Self::Mute,
        Self::Bridge,
        Self::Partial,
        Self::OneWay,
        Self::Chain,
    ];
}

impl fmt::Display for PartitionKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Halves => "halves",
            Self::Isolate => "isolate",
            Self::Deaf => "deaf",
            Self::Mute => "mute",
            Self::Bridge => "bridge",
            Self::Partial => "partial",
            Self::OneWay => "one-way",
            Self::Chain => "chain",
        })
    }
}

impl Partition {
    /// Generates a random partition of `nodes` with the given shape.
    pub fn draw(kind: PartitionKind, nodes: &[NodeId], rng: &mut Rng) -> Self {
        let mut order = nodes.to_vec();
        shuffle(&mut order, rng);
        let mut cuts = BTreeSet::new();
        let mut both = |a: NodeId, b: NodeId| {
            cuts.insert((a, b));
            cuts.insert((b, a));
        };
        match kind {
            PartitionKind::Halves => {
                let (left, right) = order.split_at(order.len() / 2);
                cross(left, right, &mut both);
            }
            PartitionKind::Bridge => {
                if let Some((_, rest)) = order.split_first() {
                    let (left, right) = rest.split_at(rest.len() / 2);
                    cross(left, right, &mut both);
                }
            }
            PartitionKind::Isolate => {
                if let Some((one, rest)) = order.split_first() {
                    cross(&[*one], rest, &mut both);
                }
            }
            PartitionKind::Deaf => {
                if let Some((one, rest)) = order.split_first() {
                    cuts.extend(rest.iter().map(|other| (*other, *one)));
                }
            }
            PartitionKind::Mute => {
                if let Some((one, rest)) = order.split_first() {
                    cuts.extend(rest.iter().map(|other| (*one, *other)));
                }
            }
            PartitionKind::Partial => {
                for (place, a) in order.iter().enumerate() {
                    for b in &order[place + 1..] {
                        if rng.chance(400_000) {
                            cuts.insert((*a, *b));
                            cuts.insert((*b, *a));
                        }
                    }
                }
            }
            PartitionKind::Chain => {
                for (place, a) in order.iter().enumerate() {
                    order.iter().skip(place + 2).for_each(|b| both(*a, *b));
                }
            }
            PartitionKind::OneWay => {
                for a in &order {
                    cuts.extend(order.iter().filter(|b| *b != a && rng.chance(300_000)).map(|b| (*a, *b)));
                }
            }
        }
        Self { kind, cuts }
    }
}

/// The shape, and each cut link as `from>to`.
impl fmt::Display for Partition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.kind)?;
        for (from, to) in &self.cuts {
            write!(f, " {from}>{to}")?;
        }
        Ok(())
    }
}

fn cross(left: &[NodeId], right: &[NodeId], cut: &mut impl FnMut(NodeId, NodeId)) {
    for a in left {
        for b in right {
            cut(*a, *b);
        }
    }
}

fn shuffle(nodes: &mut [NodeId], rng: &mut Rng) {
    for place in (1..nodes.len()).rev() {
        nodes.swap(place, rng.index(place + 1));
    }
}
