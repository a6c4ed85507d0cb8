use std::cmp::Ordering;

use quorate_core::NodeId;

use super::build::{count_points, points_number, points_of};
use super::lines::{Act, Edit, NEAR_MAX};
use super::{Member, Snapshot};
use crate::{Error, NODES_MAX, Node};

impl Snapshot {
    /// Returns the ring with the nodes `after`, which are in ID order. `before` are this ring's nodes.
    pub(super) fn update(&self, before: &[Node], after: Vec<Node>) -> Result<Self, Error> {
        let count = count_points(self.config, &after)?;
        let touched = touched(self, before, &after);
        if touched > count / 2 {
            return Self::build(self.config, after);
        }
        let (members, mut ids, mut free) = self.settle(&after);
        // The slots of removed nodes cost memory and, beyond 65,536 slots, an extra cache line per lookup.
        let left = members.slots > 2 * after.len() || members.slots > NEAR_MAX && after.len() <= NEAR_MAX;
        if left || members.slots > NODES_MAX {
            return Self::build(self.config, after);
        }
        for (slot, id) in &members.joined {
            match ids.get_mut(*slot as usize) {
                Some(place) => *place = *id,
                None => ids.push(*id),
            }
        }
        let edits = self.edits(&members.all, touched);
        let lines = self.lines.edited(edits, count, &ids);
        free.sort_unstable();
        let live = members.all.iter().filter(|member| member.node.weight > 0).count();
        Ok(Self { config: self.config, members: members.all, ids, free, lines, live })
    }

    /// Assigns each node its existing slot, a free one or a new one. The slots of removed nodes become free only in the
    /// next update.
    fn settle(&self, after: &[Node]) -> (Settled, Vec<NodeId>, Vec<u32>) {
        let mut free = self.free.clone();
        let mut slots = self.ids.len() as u32;
        let mut all = Vec::with_capacity(after.len());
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
            all.push(Member { node: *node, slot });
        }
        free.extend(old.map(|member| member.slot));
        let taken = joined.len().min(self.free.len());
        free.drain(..taken);
        let mut ids = self.ids.clone();
        ids.reserve_exact(slots as usize - ids.len());
        (Settled { all, joined, slots: slots as usize }, ids, free)
    }

    /// The points to add and remove.
    fn edits(&self, after: &[Member], touched: usize) -> Vec<Edit> {
        let mut edits = Vec::with_capacity(touched);
        let mut old = self.members.iter().peekable();
        let mut edit = |member: &Member, numbers: std::ops::Range<u32>, act| {
            edits.extend(points_of(member.node.id, member.slot, numbers).map(|point| Edit { point, act }));
        };
        let number = |member: &Member| points_number(self.config, member.node);
        for member in after {
            let mut had = 0;
            while let Some(was) = old.next_if(|was| was.node.id <= member.node.id) {
                if was.node.id == member.node.id {
                    had = number(was);
                    edit(was, number(member).min(had)..had, Act::Go);
                } else {
                    edit(was, 0..number(was), Act::Go);
                }
            }
            edit(member, had..number(member).max(had), Act::Come);
        }
        old.for_each(|was| edit(was, 0..number(was), Act::Go));
        edits
    }
}

struct Settled {
    all: Vec<Member>,
    joined: Vec<(u32, NodeId)>,
    /// The number of slots after the update.
    slots: usize,
}

/// The number of points added or removed.
fn touched(snapshot: &Snapshot, before: &[Node], after: &[Node]) -> usize {
    let count = |node: &Node| points_number(snapshot.config, *node) as usize;
    let mut old = before.iter().peekable();
    let mut new = after.iter().peekable();
    let mut touched = 0;
    loop {
        touched += match (old.peek(), new.peek()) {
            (Some(was), Some(is)) => match was.id.cmp(&is.id) {
                Ordering::Less => old.next().map_or(0, count),
                Ordering::Greater => new.next().map_or(0, count),
                Ordering::Equal => old.next().map_or(0, count).abs_diff(new.next().map_or(0, count)),
            },
            (Some(_), None) => old.next().map_or(0, count),
            (None, Some(_)) => new.next().map_or(0, count),
            (None, None) => return touched,
        };
    }
}
