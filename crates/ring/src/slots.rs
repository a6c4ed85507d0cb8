//! A table of hash slots. `plan` balances its primaries, and `copies` the other replicas, within the zone
//! limits of `spread`.

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::{InvalidConfig, NodeId};
use xxhash_rust::xxh3::xxh3_64;

use crate::hash::{KeyHash, below, mix};
use crate::node::{changed, sorted};
use crate::rendezvous::rank;
use crate::{Change, Error, Node, Placement};

mod codec;
mod copies;
mod plan;
mod spread;

pub use plan::{SlotMove, SlotPlan};

/// A table of fixed hash slots with a rebalancing planner, like Redis Cluster's slots or Couchbase's
/// vBuckets.
///
/// Use it for stateful data. Each node's share is exact to one slot, and a plan changes the fewest owners
/// possible. With [`with_copies`](Self::with_copies), replicas are stored in the table and move only through
/// plans.
///
/// For a service that also moves and repairs its data, use `quorate-sharded`. For plans that weigh size, load
/// and dead nodes, pass the table to `PartitionMap::from_slots` in `quorate-partition`.
///
/// ```
/// use quorate_ring::{NodeId, Slots};
/// # fn main() -> Result<(), quorate_ring::Error> {
/// let slots = Slots::new(1024, [1, 2, 3])?;
/// let plan = slots.plan_with(4)?;
/// // A fourth of the slots move, all of them to the new node.
/// assert_eq!(plan.moves().len(), 256);
/// assert!(plan.moves().iter().all(|moved| moved.after == [NodeId::new(4)]));
/// let after = slots.apply(&plan)?;
/// assert_eq!(after.count(NodeId::new(4)), 256);
/// # Ok(())
/// # }
/// ```
///
/// # Rebalancing
///
/// [`apply`](Self::apply) performs a whole plan at once. To migrate gradually, call [`begin`](Self::begin),
/// then [`moved`](Self::moved) after copying each slot. The table stores its target membership, so after a
/// coordinator crash any node can get the remaining moves from `plan(&[])`.
///
/// The table depends on its history. Let one node plan and distribute the result with
/// [`encode`](Self::encode); the higher [`epoch`](Self::epoch) is newer.
///
/// # Placement specification
///
/// A key hash `h` maps to slot `below(h, slots)` (see [`PlacementId`](crate::hash::PlacementId)). After the slot's
/// replicas, [`owners`](Self::owners) ranks the other nodes as [`Rendezvous`](crate::Rendezvous) does for the
/// hash `mix(slot)`. The planner's choices may change between releases.
#[doc(alias("hash slots", "vbucket", "partition table", "sharding"))]
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Slots {
    /// The target membership, in ID order.
    nodes: Vec<Node>,
    /// The node IDs by index: the members, then former members that still hold slots.
    ids: Vec<NodeId>,
    /// The index of each slot's owner, or [`VACANT`].
    owners: Vec<u32>,
    /// The indices of each slot's other replicas, in `copies - 1` positions. Vacant positions come last.
    replicas: Vec<u32>,
    copies: u32,
    /// Each node's zone, in ID order. Empty if all nodes are in one zone.
    zones: Vec<(NodeId, u32)>,
    /// How many nodes can own keys.
    live: usize,
    epoch: u64,
}

impl Slots {
    /// Creates a balanced table of `count` slots at epoch 0, with one contiguous run per node. The order of
    /// `nodes` does not matter.
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if `count` is outside 1 to 1,048,576, [`Error::DuplicateNode`] or
    /// [`Error::TooManyNodes`].
    pub fn new<N: Into<Node>>(count: u32, nodes: impl IntoIterator<Item = N>) -> Result<Self, Error> {
        Self::with_copies(count, 1, nodes)
    }

    /// Creates a table with the replication factor `copies`, including the primary.
    ///
    /// A slot has fewer replicas only if fewer nodes have a positive weight. Primaries are balanced exactly.
    /// So are the other replicas, except that no node holds a slot twice. Replicas may share a zone unless
    /// you call [`in_zones`](Self::in_zones).
    ///
    /// ```
    /// use quorate_ring::{NodeId, Slots};
    /// # fn main() -> Result<(), quorate_ring::Error> {
    /// let slots = Slots::with_copies(1024, 2, [1, 2, 3])?;
    /// let plan = slots.plan_with(4)?;
    /// for moved in plan.moves() {
    ///     // Only the new node has to be sent anything.
    ///     assert!(moved.gained().eq([NodeId::new(4)]));
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::Config`] if `copies` is outside 1 to 16, or the errors of [`new`](Self::new).
    #[doc(alias("replication factor"))]
    pub fn with_copies<N: Into<Node>>(
        count: u32,
        copies: u32,
        nodes: impl IntoIterator<Item = N>,
    ) -> Result<Self, Error> {
        if !(1..=Self::COUNT_MAX).contains(&count) {
            return Err(InvalidConfig::new("count", count, "1 to 1,048,576 slots").into());
        }
        if !(1..=Self::COPIES_MAX).contains(&copies) {
            return Err(InvalidConfig::new("copies", copies, "1 to 16").into());
        }
        let blank = Self {
            nodes: Vec::new(),
            ids: Vec::new(),
            owners: vec![VACANT; count as usize],
            replicas: vec![VACANT; (count * (copies - 1)) as usize],
            copies,
            zones: Vec::new(),
            live: 0,
            epoch: 0,
        };
        let mut slots = blank.apply(&SlotPlan::new(&blank, sorted(nodes)?)?)?;
        slots.epoch = 0;
        Ok(slots)
    }

    /// Returns a table at the next epoch whose future plans spread each slot's replicas over zones.
    ///
    /// No slot moves yet: call `plan(&[])` to get the moves. Per slot, the zones' replica counts will differ
    /// by at most one unless a zone runs out of nodes.
    ///
    /// A zone is a failure domain, such as a datacenter or rack. `zones` replaces the previous assignment and
    /// may include future members. An empty list turns zone awareness off. The table and its encoding store
    /// zones as numbers, in name order.
    ///
    /// Primaries stay exactly balanced. Other replicas follow the weights as far as the spread allows. With
    /// no more zones than copies, even a small zone holds each slot. With barely more nodes than copies,
    /// nodes in one zone can differ by a few slots.
    ///
    /// ```
    /// use quorate_ring::{NodeId, Slots};
    /// # fn main() -> Result<(), quorate_ring::Error> {
    /// let zone = |node: NodeId| ["east", "north", "west"][node.get() as usize % 3];
    /// let slots = Slots::with_copies(1024, 3, 0..9)?;
    /// let slots = slots.in_zones((0..12).map(NodeId::new).map(|node| (node, zone(node))))?;
    /// let slots = slots.apply(&slots.plan_with(9)?)?;
    /// for slot in 0..1024 {
    ///     let mut zones: Vec<&str> = slots.holders(slot).map(zone).collect();
    ///     zones.sort();
    ///     assert_eq!(zones, ["east", "north", "west"]);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// [`Error::DuplicateNode`], or [`Error::NoZone`] if a non-empty list omits a member.
    pub fn in_zones<Z: AsRef<str>>(
        &self,
        zones: impl IntoIterator<Item = (NodeId, Z)>,
    ) -> Result<Self, Error> {
        let mut named = BTreeMap::new();
        for (node, zone) in zones {
            if named.insert(node, zone).is_some() {
                return Err(Error::DuplicateNode(node));
            }
        }
        let names: BTreeSet<&str> = named.values().map(AsRef::as_ref).collect();
        let numbers: BTreeMap<&str, u32> = names.into_iter().zip(0..).collect();
        let zones = named.iter().map(|(node, zone)| (*node, numbers[zone.as_ref()])).collect();
        let after = Self { zones, epoch: self.epoch.saturating_add(1), ..self.clone() };
        for node in &self.nodes {
            after.zone(node.id)?;
        }
        Ok(after)
    }

    /// The number of the node's zone.
    fn zone(&self, node: NodeId) -> Result<usize, Error> {
        if self.zones.is_empty() {
            return Ok(0);
        }
        let at = self.zones.binary_search_by_key(&node, |(node, _)| *node);
        at.map(|at| self.zones[at].1 as usize).map_err(|_| Error::NoZone(node))
    }

    /// Returns the key's slot: its hash scaled to the number of slots.
    #[inline]
    pub fn slot(&self, key: &[u8]) -> u32 {
        self.slot_of(KeyHash::of(key))
    }

    /// Like [`slot`](Self::slot), for a precomputed hash.
    #[inline]
    pub fn slot_of(&self, hash: KeyHash) -> u32 {
        below(hash.get(), self.owners.len() as u32)
    }

    /// Returns the owner of the key's slot, or `None` if the slot is unassigned.
    #[inline]
    pub fn owner(&self, key: &[u8]) -> Option<NodeId> {
        self.owner_of(KeyHash::of(key))
    }

    /// Like [`owner`](Self::owner), for a precomputed hash.
    #[inline]
    pub fn owner_of(&self, hash: KeyHash) -> Option<NodeId> {
        self.owner_of_slot(self.slot_of(hash))
    }

    /// Returns the slot's owner, or `None` if the slot is unassigned or out of range.
    #[inline]
    pub fn owner_of_slot(&self, slot: u32) -> Option<NodeId> {
        let owner = *self.owners.get(slot as usize)?;
        self.ids.get(owner as usize).copied()
    }

    /// Iterates over the slot's replicas, primary first, up to [`copies`](Self::copies). Empty if the slot is
    /// out of range.
    pub fn holders(&self, slot: u32) -> impl Iterator<Item = NodeId> + '_ {
        let slot = slot as usize;
        let per_slot = self.copies as usize - 1;
        let others = self.replicas.get(slot * per_slot..(slot + 1) * per_slot).unwrap_or_default();
        self.owners
            .get(slot)
            .into_iter()
            .chain(others)
            .map_while(|number| self.ids.get(*number as usize).copied())
    }

    /// Returns up to `count` distinct nodes: the replicas of the key's slot, primary first, then fallback
    /// nodes.
    ///
    /// Fallbacks are ranked by rendezvous hashing, which scores all nodes. They hold no data and change with
    /// the membership, so ask for at most [`copies`](Self::copies) nodes when the data must be present.
    pub fn owners(&self, key: &[u8], count: usize) -> Vec<NodeId> {
        Placement::owners(self, key, count)
    }

    /// Like [`owners`](Self::owners), but takes a precomputed hash and appends to `owners`.
    pub fn owners_of_into(&self, hash: KeyHash, count: usize, owners: &mut Vec<NodeId>) {
        let slot = self.slot_of(hash);
        let from = owners.len();
        owners.extend(self.holders(slot).take(count));
        let held = owners.len() - from;
        if held == 0 || held == count {
            return;
        }
        let holders = owners[from..].to_vec();
        let others = self.nodes.iter().filter(|node| !holders.contains(&node.id)).copied();
        rank(others, KeyHash::new(mix(u64::from(slot))), count - held, owners);
    }

    /// Plans the moves for `changes`. With no changes, returns what remains of a migration in progress.
    ///
    /// Takes a pass over the slots and a sort of the nodes. With replicas, it also sorts the slots.
    ///
    /// # Errors
    ///
    /// [`Error::UnknownNode`] if a change removes a non-member, [`Error::NoZone`] if the table has
    /// [zones](Self::in_zones) and a member lacks one, or [`Error::TooManyNodes`].
    #[doc(alias("rebalance"))]
    pub fn plan(&self, changes: &[Change]) -> Result<SlotPlan, Error> {
        SlotPlan::new(self, changed(&self.nodes, changes)?)
    }

    /// Plans adding or reweighting one node.
    ///
    /// # Errors
    ///
    /// The errors of [`plan`](Self::plan).
    pub fn plan_with(&self, node: impl Into<Node>) -> Result<SlotPlan, Error> {
        self.plan(&[Change::Set(node.into())])
    }

    /// Plans removing one node.
    ///
    /// # Errors
    ///
    /// [`Error::UnknownNode`] if it is not a member.
    pub fn plan_without(&self, node: NodeId) -> Result<SlotPlan, Error> {
        self.plan(&[Change::Remove(node)])
    }

    /// Returns a table at the next epoch with the whole plan applied.
    ///
    /// # Errors
    ///
    /// [`Error::StalePlan`] if the plan was made for a different table state.
    pub fn apply(&self, plan: &SlotPlan) -> Result<Self, Error> {
        let mut after = self.begin(plan)?;
        for step in plan.moves() {
            after.hand_over(step)?;
        }
        after.renumber();
        Ok(after)
    }

    /// Starts a gradual migration: returns a table at the next epoch with the plan's membership and no slots
    /// moved.
    ///
    /// Removed and drained nodes keep each slot until you report it with [`moved`](Self::moved). Later plans
    /// start from the data's current location, also after [`decode`](Self::decode).
    ///
    /// ```
    /// use quorate_ring::{NodeId, Slots};
    /// # fn main() -> Result<(), quorate_ring::Error> {
    /// let slots = Slots::new(12, [1, 2, 3])?;
    /// let plan = slots.plan_without(NodeId::new(3))?;
    /// let mut table = slots.begin(&plan)?;
    /// // Copy the slot's data to the nodes in `gained()`, then record the move.
    /// table = table.moved(&plan.moves()[0])?;
    /// // Another node takes over.
    /// let mut table = Slots::decode(&table.encode())?;
    /// for step in table.plan(&[])?.moves() {
    ///     table = table.moved(step)?;
    /// }
    /// assert_eq!(table.count(NodeId::new(3)), 0);
    /// assert!(table.plan(&[])?.moves().is_empty());
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    ///
    /// The errors of [`apply`](Self::apply).
    pub fn begin(&self, plan: &SlotPlan) -> Result<Self, Error> {
        if plan.epoch() != self.epoch || plan.table != self.digest() {
            return Err(Error::StalePlan { planned: plan.epoch(), epoch: self.epoch });
        }
        let mut after =
            Self { nodes: plan.nodes().to_vec(), epoch: self.epoch.saturating_add(1), ..self.clone() };
        after.renumber();
        Ok(after)
    }

    /// Records one completed move and returns a copy of the table at the next epoch.
    ///
    /// # Errors
    ///
    /// - [`Error::SlotElsewhere`] if the slot's replicas differ from `step.before`.
    /// - [`Error::UnknownNode`] if a node in `step.after` is not a member with a positive weight.
    /// - [`Error::Config`] if the slot is out of range, or `step.after` has duplicates or the wrong length.
    ///   It needs [`copies`](Self::copies) nodes, or all members with a positive weight if there are fewer.
    ///
    /// A move from a superseded plan can fail. Call `plan(&[])` for the current moves.
    pub fn moved(&self, step: &SlotMove) -> Result<Self, Error> {
        let mut after = self.clone();
        after.hand_over(step)?;
        after.epoch = self.epoch.saturating_add(1);
        after.renumber();
        Ok(after)
    }

    /// Writes the new holders of a slot into the table.
    fn hand_over(&mut self, step: &SlotMove) -> Result<(), Error> {
        let slot = step.slot as usize;
        if slot >= self.owners.len() {
            return Err(InvalidConfig::new("slot", slot, "below the table's slot count").into());
        }
        if !self.holders(step.slot).eq(step.before.iter().copied()) {
            return Err(Error::SlotElsewhere { slot: step.slot, holders: self.holders(step.slot).collect() });
        }
        let is_duplicate = |at: usize| step.after[..at].contains(&step.after[at]);
        let live = self.nodes.iter().filter(|node| node.weight > 0).take(self.copies as usize);
        if step.after.len() != live.count() || (1..step.after.len()).any(is_duplicate) {
            return Err(InvalidConfig::new(
                "after",
                &step.after,
                "one distinct node per copy, or all nodes with a positive weight if fewer",
            )
            .into());
        }
        let number = |id: &NodeId| match self.nodes.binary_search_by_key(id, |node| node.id) {
            Ok(at) if self.nodes[at].weight > 0 => Ok(at as u32),
            _ => Err(Error::UnknownNode(*id)),
        };
        let mut numbers = step.after.iter().map(number).collect::<Result<Vec<u32>, _>>()?;
        numbers.resize(self.copies as usize, VACANT);
        let per_slot = self.copies as usize - 1;
        self.owners[slot] = numbers[0];
        self.replicas[slot * per_slot..(slot + 1) * per_slot].copy_from_slice(&numbers[1..]);
        Ok(())
    }

    /// Reindexes the nodes after a change: members first, then former members that still hold slots. Drops
    /// the others.
    fn renumber(&mut self) {
        // `VACANT` is no index, here and in the last loop.
        let mut holds_slots = vec![false; self.ids.len()];
        for number in self.owners.iter().chain(&self.replicas) {
            if let Some(holds) = holds_slots.get_mut(*number as usize) {
                *holds = true;
            }
        }

        // A member of weight 0 and a former member count as live while they hold a slot.
        let mut live = self.nodes.iter().filter(|node| node.weight > 0).count();
        let mut leaving = Vec::new();
        for (id, holds) in self.ids.iter().zip(holds_slots) {
            if !holds {
                continue;
            }
            match self.nodes.binary_search_by_key(id, |node| node.id) {
                Ok(at) if self.nodes[at].weight > 0 => {}
                Ok(_) => live += 1,
                Err(_) => leaving.push(*id),
            }
        }
        leaving.sort_unstable();
        self.live = live + leaving.len();

        let mut new_numbers = Vec::with_capacity(self.ids.len());
        for id in &self.ids {
            let number = if let Ok(at) = self.nodes.binary_search_by_key(id, |node| node.id) {
                at as u32
            } else if let Ok(at) = leaving.binary_search(id) {
                (self.nodes.len() + at) as u32
            } else {
                VACANT
            };
            new_numbers.push(number);
        }
        for number in self.owners.iter_mut().chain(&mut self.replicas) {
            *number = new_numbers.get(*number as usize).copied().unwrap_or(VACANT);
        }
        self.ids = self.nodes.iter().map(|node| node.id).chain(leaving).collect();
    }

    /// Identifies the table that a plan was made for. It is never encoded, so it need not be stable.
    fn digest(&self) -> u64 {
        xxh3_64(&self.encode())
    }

    /// The target membership in ID order, including nodes of weight 0.
    pub fn nodes(&self) -> &[Node] {
        &self.nodes
    }

    /// The removed nodes that still hold slots, in ID order.
    pub fn leaving(&self) -> &[NodeId] {
        &self.ids[self.nodes.len()..]
    }

    /// The number of slots.
    pub fn slots(&self) -> u32 {
        self.owners.len() as u32
    }

    /// The replication factor, including the primary.
    pub fn copies(&self) -> u32 {
        self.copies
    }

    /// The number of slots for which `node` is the primary. Scans the table.
    pub fn count(&self, node: NodeId) -> u32 {
        let Some(at) = self.ids.iter().position(|id| *id == node) else { return 0 };
        self.owners.iter().filter(|owner| **owner as usize == at).count() as u32
    }

    /// The table's version number. [`apply`](Self::apply), [`begin`](Self::begin), [`moved`](Self::moved) and
    /// [`in_zones`](Self::in_zones) each increment it.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// Encodes the table, including any migration in progress.
    ///
    /// Uses the framing of [`Ring::encode`](crate::Ring::encode) with the magic `QS`. The body holds:
    ///
    /// 1. The epoch, the members and the delta-coded IDs of leaving nodes.
    /// 2. The slot count and the replication factor.
    /// 3. The primaries, as runs of length and node index.
    /// 4. The indices of each slot's other replicas.
    /// 5. If zones are set, each node's ID delta and zone number.
    ///
    /// Indices start at 1, with members before leaving nodes. Zero means unassigned.
    pub fn encode(&self) -> Vec<u8> {
        codec::encode(self)
    }

    /// Decodes the output of [`encode`](Self::encode). Memory is bounded by 4 MiB plus 20 bytes per input
    /// byte.
    ///
    /// # Errors
    ///
    /// [`Error::Encoding`] for corrupt or non-canonical input, or an unknown version.
    pub fn decode(bytes: &[u8]) -> Result<Self, Error> {
        codec::decode(bytes)
    }

    /// The maximum number of slots.
    pub const COUNT_MAX: u32 = 1 << 20;

    /// The maximum replication factor.
    pub const COPIES_MAX: u32 = 16;
}

impl Placement for Slots {
    #[inline]
    fn owner(&self, key: &[u8]) -> Option<NodeId> {
        Slots::owner(self, key)
    }

    fn owners_into(&self, key: &[u8], count: usize, owners: &mut Vec<NodeId>) {
        self.owners_of_into(KeyHash::of(key), count, owners);
    }

    fn len(&self) -> usize {
        self.live
    }
}

/// The index that marks a vacant position.
const VACANT: u32 = u32::MAX;
