//! Partition maps of both schemes, a delta, a plan and a catalog. The sharded example's logs have catalog
//! commands.

use std::fs;

use quorate_partition::{Catalog, Command, Operation, PartitionMap, Plan, Redirect, Slots};

use crate::Result;

#[tokio::test]
async fn released_maps_route_keys_and_accept_a_released_delta_and_plan() -> Result {
    use quorate_partition::{Delta, NodeId};

    crate::since("82db914", async |data| {
        let read = |name: &str, kind: u8| {
            fs::read(data.join(name)).inspect(|bytes| assert_eq!(bytes[..2], [kind, 1], "{name}"))
        };
        let mut map = PartitionMap::decode(&read("ranges.map", b'M')?)?;
        assert_eq!((map.cluster(), map.len()), (77.into(), 2));
        map.apply(&Delta::decode(&read("ranges.delta", b'D')?)?)?;
        assert_eq!(Catalog::decode(&read("ranges.catalog", b'C')?)?, Catalog::new(map.clone()));
        Plan::decode(&read("ranges.plan", b'L')?)?.apply(&mut map)?;
        assert_eq!(
            Vec::from_iter(map.iter().map(|partition| partition.start())),
            [&b""[..], b"c", b"g", b"t"]
        );
        assert_eq!(map.lookup(b"pear").replicas(), [1, 2, 3].map(NodeId::new));
        assert_eq!(map.lookup(b"walnut").replicas(), [4, 2].map(NodeId::new));

        let slots = PartitionMap::decode(&read("slots.map", b'M')?)?;
        assert_eq!(slots, PartitionMap::from_slots(&Slots::new(64, [1, 2])?)?);
        Ok(())
    })
    .await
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

#[tokio::test]
async fn a_released_catalog_and_its_commands_keep_a_stuck_step() -> Result {
    crate::since("f24fc02", async |data| {
        let read = |kind: &str| {
            fs::read(data.join(format!("repair.{kind}"))).inspect(|bytes| assert_eq!(bytes[1], 2, "{kind}"))
        };
        let (map, plan) = repair()?;
        assert_eq!(Plan::decode(&read("plan")?)?, plan);
        let Redirect::Stale(partitions) = Redirect::decode(&read("redirect")?)? else {
            panic!("another kind")
        };
        assert_eq!((&partitions[0], partitions[0].cluster()), (map.lookup(b"g"), 77.into()));
        let catalog = Catalog::decode(&read("catalog")?)?;
        assert_eq!((catalog.plan(), Vec::from_iter(catalog.stuck())), (&plan, vec![map.lookup(b"g").id()]));
        let mut replayed = Catalog::new(map);
        for revision in 0..3 {
            replayed.apply(&Command::decode(&read(&format!("command-{revision}"))?)?)?;
        }
        assert_eq!(replayed, catalog);
        Ok(())
    })
    .await
}
