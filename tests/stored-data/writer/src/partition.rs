//! Partition maps of both schemes, a delta, a plan and a catalog. The sharded example's logs have catalog
//! commands.

use std::fs;
use std::path::Path;

use quorate_partition::{Catalog, Command, Operation, PartitionMap, Plan, Redirect, Slots};

use crate::Result;

pub(crate) fn write(data: &Path) -> Result {
    let mut map = PartitionMap::ranges([1, 2, 3])?.with_cluster(77.into());
    map.split(map.lookup(b"g").id(), b"g")?;
    fs::write(data.join("ranges.map"), map.encode())?;
    let version = map.version();
    map.split(map.lookup(b"t").id(), b"t")?;
    map.set_replicas(map.lookup(b"t").id(), [4, 2])?;
    fs::write(data.join("ranges.delta"), map.delta_since(version).encode())?;
    fs::write(data.join("ranges.plan"), Plan::split(&map, map.lookup(b"c").id(), b"c")?.encode())?;
    fs::write(data.join("ranges.catalog"), Catalog::new(map).encode())?;
    Ok(fs::write(data.join("slots.map"), PartitionMap::from_slots(&Slots::new(64, [1, 2])?)?.encode())?)
}

/// A plan with the operations of version 2, and its map.
fn repair() -> Result<(PartitionMap, Plan)> {
    let mut map = PartitionMap::ranges([1, 2])?.with_cluster(77.into());
    map.split(map.lookup(b"g").id(), b"g")?;
    let operations = [
        Operation::TransferLeadership { partition: map.lookup(b"a").id(), to: 2.into() },
        Operation::Replace { partition: map.lookup(b"g").id(), from: 1.into(), to: 3.into(), bytes: 9 },
    ];
    Ok((map.clone(), Plan::new(&map, operations)?))
}

/// The catalog's second operation has overtaken the first, and is stuck.
pub(crate) fn write_version_2(data: &Path) -> Result {
    let (map, plan) = repair()?;
    fs::write(data.join("repair.plan"), plan.encode())?;
    fs::write(data.join("repair.redirect"), Redirect::Stale(vec![map.lookup(b"g").clone()]).encode())?;
    let mut catalog = Catalog::new(map);
    // Only an executor can construct commands, so these are decoded: submit, start and set aside.
    for change in [&[&[0], &plan.encode()[2..]].concat()[..], &[4, 1, 0, 0, 0], &[5, 1, 0, 0, 0]] {
        let command = Command::decode(&[&b"O\x02"[..], &catalog.revision().to_le_bytes(), change].concat())?;
        fs::write(data.join(format!("repair.command-{}", catalog.revision())), command.encode())?;
        catalog.apply(&command)?;
    }
    Ok(fs::write(data.join("repair.catalog"), catalog.encode())?)
}
