//! Keyspaces that would share an ID with each other or with the hints.

use quorate_quorum::Checkable;
use quorate_quorum::level::Sloppy;
use quorate_storage::Key;

use super::*;

const HINTS: KeyspaceId = KeyspaceId::new(0xffff_ff48);
const SPARE: KeyspaceId = KeyspaceId::new(0xff48_494e);

/// Two names with one ID.
fn colliding_names() -> [String; 2] {
    let mut seen = std::collections::BTreeMap::new();
    let mut names =
        (0..1_000_000u64).map(|number| format!("{:x}", number.wrapping_mul(0x9e37_79b9_7f4a_7c15)));
    let pair = names.find_map(|name| Some([seen.insert(KeyspaceId::from_name(&name), name.clone())?, name]));
    pair.expect("a hash of 31 bits collides among so many names")
}

#[tokio::test(start_paused = true)]
async fn two_keyspaces_with_one_id_are_refused() {
    let [first, second] = colliding_names().map(|name| KeyspaceId::from(name.as_str()));
    let valid = || config(1, &view(1));
    for config in [
        valid().keyspace(NAMES, Keyspace::CAUSAL),
        valid().keyspace(first, Keyspace::SET).keyspace(second, Keyspace::SET),
    ] {
        assert!(config.check().unwrap_err().to_string().contains("two keyspaces have one ID"));
        assert_eq!(
            invalid_field(Network::new().try_start(&disk(1), config).await).as_deref(),
            Some("keyspaces")
        );
    }
}

#[test]
fn a_file_with_two_keyspaces_of_one_id_does_not_load() {
    let view = serde_json::to_string(&view(1)).unwrap();
    let load = |[first, second]: [&str; 2]| {
        let keyspaces = format!(r#"{{ "{first}": "set", "{second}": "set" }}"#);
        serde_json::from_str::<Config>(&format!(
            r#"{{ "node": 1, "view": {view}, "keyspaces": {keyspaces} }}"#
        ))
    };
    assert_eq!(load(["1", "carts"]).unwrap().keyspaces.len(), 2);
    let [first, second] = colliding_names();
    for names in [["1", "1"], [&first, &second]] {
        assert!(load(names).unwrap_err().to_string().contains("two keyspaces have the ID"), "{names:?}");
    }
}

/// Node 1 is the only replica of each key.
fn one_replica(node: u64) -> Config {
    Config {
        start: Start::Found,
        strategy: Box::new(|_: &Key, all: &[Member], _: usize, owners: &mut Vec<NodeId>| {
            owners.push(all[0].node)
        }),
        ..config(node, &View::new(1, members(1..=2)))
    }
}

#[tokio::test(start_paused = true)]
async fn a_hint_survives_a_restart_although_a_keyspace_has_or_takes_the_id_of_the_hints() {
    for has_id_at_first in [true, false] {
        let (network, disks) = (Network::new(), [1, 2].map(disk));
        let start = |node: u64, has_id: bool| {
            let mut config = one_replica(node);
            config.keyspaces.extend(has_id.then_some((HINTS, Keyspace::LAST_WRITER)));
            network.start(&disks[node as usize - 1], config)
        };
        let (one, two) = tokio::join!(start(1, true), start(2, has_id_at_first));
        settle().await;
        network.links.isolate(NodeId::new(1));
        assert_eq!(names(&two).put_sloppy("key", "value", Sloppy { nodes: 1 }).await, Ok((0, 1)));
        two.shutdown().await;
        disks[1].crash(0);

        let two = start(2, true).await;
        assert_eq!(two.progress().hints_queued, 1);
        assert!(disks[1].scan(HINTS, &[], usize::MAX).unwrap().records.is_empty());
        network.links.heal_all();
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(names(&one).get("key").await, Ok(Some("value".into())));
    }
}

#[tokio::test(start_paused = true)]
async fn the_records_of_a_retired_keyspace_do_not_pass_for_hints() {
    let (network, disk) = (Network::new(), disk(1));
    let without = || Config { start: Start::Found, ..config(1, &view(1)) };
    let store = network.start(&disk, without().keyspace(HINTS, Keyspace::LAST_WRITER)).await;
    settle().await;
    store.last_writer(HINTS).unwrap().put("key", "value").await.unwrap();
    store.shutdown().await;
    network.builder(&disk, without()).retire_keyspace(HINTS).start().await.unwrap().shutdown().await;
    network.start(&disk, without()).await.shutdown().await;
    assert_eq!(disk.scan(HINTS, &[], usize::MAX).unwrap().records.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_node_without_a_free_keyspace_for_its_hints_does_not_start() {
    let config = config(1, &view(1)).keyspace(HINTS, Keyspace::CAUSAL).keyspace(SPARE, Keyspace::CAUSAL);
    assert_eq!(invalid_field(Network::new().try_start(&disk(1), config).await).as_deref(), Some("keyspaces"));
}
