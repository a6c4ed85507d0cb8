//! The encoding of a slot table.

use std::collections::BTreeSet;

use quorate_core::NodeId;

use super::{Slots, VACANT};
use crate::Error;
use crate::encoding::{Kind, Reader, Writer};
use crate::hash::PlacementId;

pub(super) fn encode(slots: &Slots) -> Vec<u8> {
    let mut writer = Writer::new(Kind::Slots, PlacementId::V1);
    writer.number(slots.epoch);
    writer.nodes(slots.nodes.iter().copied());
    writer.ids(slots.leaving());
    writer.number(slots.owners.len() as u64);
    writer.number(u64::from(slots.copies));
    let from_one = |number: u32| u64::from(number.wrapping_add(1));
    for run in slots.owners.chunk_by(|left, right| left == right) {
        writer.number(run.len() as u64);
        writer.number(run.first().map_or(0, |owner| from_one(*owner)));
    }
    for holder in &slots.replicas {
        writer.number(from_one(*holder));
    }
    if !slots.zones.is_empty() {
        writer.numbered(slots.zones.iter().copied());
    }
    writer.finish()
}

pub(super) fn decode(bytes: &[u8]) -> Result<Slots, Error> {
    let (mut reader, _) = Reader::open(bytes, Kind::Slots)?;
    let epoch = reader.number()?;
    let nodes = reader.nodes()?;
    let leaving = reader.ids()?;
    let ids: Vec<NodeId> = nodes.iter().map(|node| node.id).chain(leaving.iter().copied()).collect();
    let count = reader.number_u32()?;
    if !(1..=Slots::COUNT_MAX).contains(&count) {
        return Err(reader.error("a number of slots outside 1 to 1,048,576"));
    }
    let copies = reader.number_u32()?;
    if !(1..=Slots::COPIES_MAX).contains(&copies) {
        return Err(reader.error("a number of copies outside 1 to 16"));
    }
    let owners = owners(&mut reader, count as usize, ids.len())?;
    let mut replicas = Vec::new();
    for owner in &owners {
        let from = replicas.len();
        for _ in 1..copies {
            let holder = number(&mut reader, ids.len())?;
            let before = *replicas[from..].last().unwrap_or(owner);
            let is_duplicate = *owner == holder || replicas[from..].contains(&holder);
            if holder != VACANT && (is_duplicate || before == VACANT) {
                return Err(reader.error("a slot's replica list has a duplicate or a gap"));
            }
            replicas.push(holder);
        }
    }
    // A table without zones ends here.
    let zones = if reader.finish().is_ok() { Vec::new() } else { zones(&mut reader)? };
    reader.finish()?;
    let mut slots = Slots { nodes, ids, owners, replicas, copies, zones, live: 0, epoch };
    slots.renumber();
    if slots.leaving() != leaving {
        return Err(reader.error("a leaving node is also a member or holds no slot"));
    }
    if slots.nodes.iter().any(|node| slots.zone(node.id).is_err()) {
        return Err(reader.error("a member without a zone"));
    }
    Ok(slots)
}

/// Reads the nodes' zones, which must be numbered densely from 0.
fn zones(reader: &mut Reader<'_>) -> Result<Vec<(NodeId, u32)>, Error> {
    let zones = reader.ascending(2, |reader, id| Ok((id, reader.number_u32()?)))?;
    let numbers: BTreeSet<u32> = zones.iter().map(|(_, zone)| *zone).collect();
    if zones.is_empty() || !numbers.into_iter().zip(0..).all(|(zone, at)| zone == at) {
        return Err(reader.error("zone numbers are not consecutive from 0"));
    }
    Ok(zones)
}

/// Runs of slots with one owner.
fn owners(reader: &mut Reader<'_>, count: usize, nodes: usize) -> Result<Vec<u32>, Error> {
    let mut owners = Vec::with_capacity(count);
    while owners.len() < count {
        let run = reader.number_u32()? as usize;
        let owner = number(reader, nodes)?;
        if run == 0 || run > count - owners.len() {
            return Err(reader.error("a run of slots has an invalid length"));
        }
        if owners.last() == Some(&owner) {
            return Err(reader.error("adjacent runs of slots have the same node"));
        }
        owners.resize(owners.len() + run, owner);
    }
    Ok(owners)
}

/// Reads a node index, or [`VACANT`].
fn number(reader: &mut Reader<'_>, nodes: usize) -> Result<u32, Error> {
    match reader.number_u32()? {
        number if number as usize <= nodes => Ok(number.wrapping_sub(1)),
        _ => Err(reader.error("a slot's node index is out of range")),
    }
}
