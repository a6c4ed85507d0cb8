//! Partition maps of both schemes, a delta, a plan and a catalog. The sharded example's logs have catalog commands.

use std::fs;
use std::path::Path;

use quorate_partition::{Catalog, PartitionMap, Plan, Slots};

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
