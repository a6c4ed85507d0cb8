//! Builds a ring from a list of nodes.

use quorate_core::{Checkable, InvalidConfig, NodeId};

use super::lines::Lines;
use super::{Member, RingConfig, SLOT_MASK, Snapshot};
use crate::hash::point_hash;
use crate::{Error, Node, POINTS_MAX};

impl Snapshot {
    /// Builds a ring of nodes that are in ID order.
    pub(crate) fn build(config: RingConfig, nodes: Vec<Node>) -> Result<Self, Error> {
        let count = count_points(config, &nodes)?;
        let members: Vec<Member> =
            nodes.into_iter().zip(0..).map(|(node, slot)| Member { node, slot }).collect();
        let ids: Vec<NodeId> = members.iter().map(|member| member.node.id).collect();
        // Slots are in ID order, so colliding points are too.
        let runs = members
            .iter()
            .map(|member| points_of(member.node.id, member.slot, 0..point_count(config, member.node)));
        let lines = Lines::build(count, ids.len(), runs);
        let live = members.iter().filter(|member| member.node.weight > 0).count();
        Ok(Self { config, members, ids, free: Vec::new(), lines, live })
    }
}

impl Checkable for RingConfig {
    fn check(&self) -> Result<(), InvalidConfig> {
        let points = self.points_per_weight;
        InvalidConfig::require(
            (1..=POINTS_PER_WEIGHT_MAX).contains(&points),
            "points_per_weight",
            points,
            "1 to 65,536",
        )
    }
}

/// How many points the node has.
pub(super) fn point_count(config: RingConfig, node: Node) -> u32 {
    node.weight.saturating_mul(config.points_per_weight)
}

/// The total number of points. Fails if a ring cannot hold that many.
pub(super) fn count_points(config: RingConfig, nodes: &[Node]) -> Result<usize, Error> {
    config.check()?;
    // At most 2²⁴ nodes of 2³² times 2¹⁶ each: no overflow in 128 bits, and the sum saturates into an error.
    let weights: u128 = nodes.iter().map(|node| u128::from(node.weight)).sum();
    let count = weights * u128::from(config.points_per_weight);
    if count > u128::from(POINTS_MAX) {
        let points = u64::try_from(count).unwrap_or(u64::MAX);
        return Err(Error::TooManyPoints { points, max: POINTS_MAX });
    }
    Ok(count as usize)
}

/// The packed points of a node.
pub(super) fn points_of(
    id: NodeId,
    slot: u32,
    numbers: std::ops::Range<u32>,
) -> impl Iterator<Item = u64> + Clone {
    numbers.map(move |number| (point_hash(id, number) & !SLOT_MASK) | u64::from(slot))
}

const POINTS_PER_WEIGHT_MAX: u32 = 65_536;
