//! Derives a ring from an earlier one, hashing only the points that change.

use std::cmp::Ordering;

use quorate_core::NodeId;

use super::build::{count_points, point_count, points_of};
use super::lines::{Edit, EditKind, NARROW_SLOTS_MAX};
use super::{Member, Snapshot};
use crate::{Error, NODES_MAX, Node};

impl Snapshot {
    /// Returns the ring with the nodes `after`, which are in ID order. `before` are this ring's nodes.
    pub(super) fn update(&self, before: &[Node], after: Vec<Node>) -> Result<Self, Error> {
        let count = count_points(self.config, &after)?;
        let changed_points = changed_points(self, before, &after);
        if changed_points > count / 2 {
            return Self::build(self.config, after);
        }
        let SlotAssignment { members, joined, slots, mut free } = self.assign_slots(&after);
        // The slots of removed nodes cost memory and, beyond 65,536 slots, an extra cache line per lookup.
        let wastes_slots =
            slots > 2 * after.len() || (slots > NARROW_SLOTS_MAX && after.len() <= NARROW_SLOTS_MAX);
        if wastes_slots || slots > NODES_MAX {
            return Self::build(self.config, after);
        }
        let mut ids = self.ids.clone();
        ids.reserve_exact(slots - ids.len());
        for (slot, id) in &joined {
            match ids.get_mut(*slot as usize) {
                Some(entry) => *entry = *id,
                None => ids.push(*id),
            }
        }
        let edits = self.edits(&members, changed_points);
        let lines = self.lines.edited(edits, count, &ids);
        free.sort_unstable();
        let live = members.iter().filter(|member| member.node.weight > 0).count();
        Ok(Self { config: self.config, members, ids, free, lines, live })
    }

    /// Assigns each node its existing slot, a free one or a new one. The slots of removed nodes become free
    /// only in the next update.
    fn assign_slots(&self, after: &[Node]) -> SlotAssignment {
        let mut free = self.free.clone();
        let mut slots = self.ids.len() as u32;
        let mut members = Vec::with_capacity(after.len());
        let mut joined = Vec::new();
        let mut old = self.members.iter().peekable();
        for node in after {
            let mut slot = None;
            while let Some(member) = old.next_if(|member| member.node.id <= node.id) {
                if member.node.id == node.id {
                    slot = Some(member.slot);
                } else {
                    free.push(member.slot);
                }
            }
            let slot = slot.unwrap_or_else(|| {
                let slot = self.free.get(joined.len()).copied().unwrap_or_else(|| {
                    slots += 1;
                    slots - 1
                });
                joined.push((slot, node.id));
                slot
            });
            members.push(Member { node: *node, slot });
        }
        free.extend(old.map(|member| member.slot));
        let taken = joined.len().min(self.free.len());
        free.drain(..taken);
        SlotAssignment { members, joined, slots: slots as usize, free }
    }

    /// The points to add and remove.
    fn edits(&self, after: &[Member], changed_points: usize) -> Vec<Edit> {
        let mut edits = Vec::with_capacity(changed_points);
        let mut old = self.members.iter().peekable();
        let mut edit = |member: &Member, numbers: std::ops::Range<u32>, kind| {
            edits.extend(points_of(member.node.id, member.slot, numbers).map(|point| Edit { point, kind }));
        };
        let number = |member: &Member| point_count(self.config, member.node);
        for member in after {
            let mut had = 0;
            while let Some(was) = old.next_if(|was| was.node.id <= member.node.id) {
                if was.node.id == member.node.id {
                    had = number(was);
                    edit(was, number(member).min(had)..had, EditKind::Remove);
                } else {
                    edit(was, 0..number(was), EditKind::Remove);
                }
            }
            edit(member, had..number(member).max(had), EditKind::Add);
        }
        for was in old {
            edit(was, 0..number(was), EditKind::Remove);
        }
        edits
    }
}

struct SlotAssignment {
    members: Vec<Member>,
    /// The new nodes with their slots.
    joined: Vec<(u32, NodeId)>,
    /// The slots that are free after the update.
    free: Vec<u32>,
    /// The number of slots after the update.
    slots: usize,
}

/// The number of points added or removed.
fn changed_points(snapshot: &Snapshot, before: &[Node], after: &[Node]) -> usize {
    let count = |node: &Node| point_count(snapshot.config, *node) as usize;
    let mut old = before.iter().peekable();
    let mut new = after.iter().peekable();
    let mut changed_points = 0;
    loop {
        changed_points += match (old.peek(), new.peek()) {
            (Some(was), Some(is)) => match was.id.cmp(&is.id) {
                Ordering::Less => old.next().map_or(0, count),
                Ordering::Greater => new.next().map_or(0, count),
                Ordering::Equal => old.next().map_or(0, count).abs_diff(new.next().map_or(0, count)),
            },
            (Some(_), None) => old.next().map_or(0, count),
            (None, Some(_)) => new.next().map_or(0, count),
            (None, None) => return changed_points,
        };
    }
}
