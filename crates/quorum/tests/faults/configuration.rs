//! Nodes whose configurations disagree.

use quorate_storage::Key;

use super::*;

#[tokio::test(start_paused = true)]
async fn adding_a_node_reports_no_refusal_or_mismatch() {
    for delay in [0, 1, 2000].map(Duration::from_millis) {
        let (network, disks) = (Network::new(), [1, 2, 3, 4].map(disk));
        let stores = network.bootstrap(&disks[..3], &view(3)).await;
        write_keys(&stores[0], Level::ALL).await;
        let added = network.start(&disks[3], config(4, &view(3))).await;
        tokio::time::sleep(delay).await;
        let completed = stores[0].add_node(4).await.unwrap();
        settle().await;
        assert_eq!((added.view(), &completed.view.members), (completed.view.clone(), &view(4).members));
        assert_eq!(*network.refusals.lock().unwrap(), [""; 0], "{delay:?}");
    }
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_change_waits_until_the_new_nodes_are_configured_like_the_old() {
    type Mistake = fn(&mut Config);
    let mistakes: [(&str, Mistake); 4] = [
        ("keyspaces", |config| config.keyspaces.retain(|id, _| *id != NAMES)),
        ("keyspaces", |config| config.keyspaces.extend([(NAMES, Keyspace::CAUSAL)])),
        ("keyspaces", |config| config.keyspaces.extend([(KeyspaceId::new(0), Keyspace::CAUSAL)])),
        ("strategy", |config| config.strategy = Box::new(first_members)),
    ];
    // More keyspaces than are checked at once.
    let config = |node, view: &View| {
        (2..70).fold(config(node, view), |config, id| config.keyspace(KeyspaceId::new(id), Keyspace::CAUSAL))
    };
    for (field, mistake) in mistakes {
        let (network, disks) = (Network::new(), [1, 2, 3, 4, 5, 6, 7].map(disk));
        let mut stores = Vec::new();
        for (node, disk) in (1..=3).zip(&disks) {
            stores.push(network.start(disk, Config { start: Start::Found, ..config(node, &view(3)) }).await);
        }
        write_keys(&stores[0], Level::ALL).await;
        settle().await;
        let joint = view(3).joint(members(4..=7));
        for (node, disk) in (4..).zip(&disks[3..]) {
            let mut config = config(node, &view(3));
            mistake(&mut config);
            stores.push(network.start(disk, config).await);
        }
        stores[0].submit(joint.clone()).await;
        stores[0].submit(joint.complete()).await;
        settle().await;
        assert_eq!((records(&disks[0]), stores[0].view()), (KEYS, joint.clone()), "{field}");
        assert!(network.has_refused(field), "{field}");
        for at in 3..7 {
            stores[at].shutdown().await;
            stores[at] = network.start(&disks[at], config(at as u64 + 1, &view(3))).await;
        }
        settle().await;
        assert_eq!(stores[0].view(), joint.complete());
        assert_keys(&stores[6]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_added_by_editing_the_initial_view_serves_nothing() {
    for start in [Start::Join, Start::Found] {
        let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
        let stores = network.bootstrap(&disks, &view(3)).await;
        write_keys(&stores[0], Level::ALL).await;
        let added = network.start(&disk(4), Config { start, ..config(4, &view(4)) }).await;
        settle().await;
        assert!(!added.status().is_full);
        assert!(names(&added).put("key", "value").await.is_err());
        assert!(network.has_refused("view"));
        assert_keys(&stores[0]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_view_that_contradicts_the_current_one_is_an_error() {
    let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
    let stores = network.bootstrap(&disks, &view(3)).await;
    stores[2].shutdown().await;
    for edited in [view(4), View { replicas: 2, ..view(3) }, View { epoch: 2, ..view(4) }] {
        assert_eq!(
            invalid_field(network.try_start(&disks[2], config(3, &edited)).await).as_deref(),
            Some("view")
        );
    }
    for _ in 0..2 {
        stores[0].submit(view(3).joint(members(1..=4))).await;
    }
    stores[0].submit(view(3).joint(members(1..=5))).await;
    assert_eq!(stores[0].view(), view(3).joint(members(1..=4)));
}

#[tokio::test(start_paused = true)]
async fn settings_that_contradict_the_stored_records_are_refused() {
    type Mistake = fn(&mut Config);
    let mistakes: [(&str, Mistake); 3] = [
        ("keyspaces", |config| config.keyspaces.retain(|id, _| *id != NAMES)),
        ("keyspaces", |config| config.keyspaces.extend([(NAMES, Keyspace::REGISTER)])),
        ("strategy", |config| config.strategy = Box::new(first_members)),
    ];
    let (network, disks) = (Network::new(), [1, 2, 3, 4].map(disk));
    let stores = network.bootstrap(&disks, &view(4)).await;
    write_keys(&stores[0], Level::ALL).await;
    stores[0].shutdown().await;
    let edited = |mistake: Mistake| {
        let mut config = config(1, &view(4));
        mistake(&mut config);
        config
    };
    for (field, mistake) in mistakes {
        assert_eq!(
            invalid_field(network.try_start(&disks[0], edited(mistake)).await).as_deref(),
            Some(field)
        );
    }
    let retired =
        network.builder(&disks[0], edited(mistakes[0].1)).retire_keyspace(NAMES).start().await.unwrap();
    settle().await;
    assert_eq!(stores[1].progress().mismatches, [(NodeId::new(1), "keyspaces")]);
    retired.shutdown().await;
    network.start(&disks[0], edited(mistakes[0].1)).await;
}

fn first_members(_: &Key, all: &[Member], count: usize, owners: &mut Vec<NodeId>) {
    owners.extend(all.iter().take(count).map(|member| member.node));
}

#[tokio::test(start_paused = true)]
async fn a_replaced_node_with_another_strategy_gets_an_error_that_names_it() {
    let (network, disks) = (Network::new(), [1, 2, 3, 4, 5].map(disk));
    let stores = network.bootstrap(&disks[..4], &view(4)).await;
    write_keys(&stores[0], Level::ALL).await;
    stores[0].shutdown().await;
    let wrong =
        network.start(&disks[4], Config { strategy: Box::new(first_members), ..config(1, &view(4)) }).await;
    settle().await;
    assert_eq!(mismatch(names(&wrong).put("0", "other").await), Some("strategy"));
    wrong.shutdown().await;
    let corrected = network.start(&disks[4], config(1, &view(4))).await;
    corrected.filled().await.unwrap();
    assert_keys(&corrected).await;
}

#[tokio::test(start_paused = true)]
async fn two_rival_views_are_reported_and_a_procedure_reunites_the_cluster() {
    let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
    let stores = network.bootstrap(&disks, &view(3)).await;
    let [one, other] = [4, 5].map(|new| view(3).joint(members([1, 2, 3, new])));
    tokio::join!(stores[0].submit(one.clone()), stores[1].submit(other));
    settle().await;
    assert!(stores[0].progress().mismatches.contains(&(NodeId::new(2), "view")));
    stores[0].set_replicas(3).await.unwrap();
    write_keys(&stores[1], Level::ALL).await;
    assert!(stores.iter().all(|store| store.view() == one.abort()));
}

#[tokio::test(start_paused = true)]
async fn an_accepted_completion_survives_a_crash() {
    let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
    let stores = network.bootstrap(&disks, &view(3)).await;
    write_keys(&stores[0], Level::ALL).await;
    let joint = view(3).joint(members(1..=4));
    stores[0].submit(joint.clone()).await;
    stores[0].submit(joint.complete()).await;
    stores[0].shutdown().await;
    disks[0].crash(0);
    let _restarted = network.start(&disks[0], config(1, &view(3))).await;
    let added = network.start(&disk(4), config(4, &view(3))).await;
    settle().await;
    assert_eq!(added.view(), joint.complete());
}

#[cfg(feature = "failure-detector")]
#[tokio::test(start_paused = true)]
async fn the_failure_detector_follows_the_view() {
    use quorate_failure_detector::FailureDetector;
    let (network, joint) = (Network::new(), view(2).joint(members([1, 3])));
    let mut nodes = Vec::new();
    for (node, view, start) in
        [(1, view(2), Start::Found), (2, view(2), Start::Found), (3, view(2), Start::Join)]
    {
        let transport = Arc::new(network.links.join(NodeId::new(node)));
        let detector = Arc::new(FailureDetector::start(transport.clone(), Default::default()).unwrap());
        let builder = Store::builder(transport, disk(node.into()), Config { start, ..config(node, &view) });
        nodes.push((builder.failure_detector(detector.clone()).start().await.unwrap(), detector));
        if node == 2 {
            settle().await;
        }
    }
    nodes[0].0.submit(joint.clone()).await;
    nodes[0].0.submit(joint.complete()).await;
    settle().await;
    assert_eq!(nodes[0].1.peers().iter().map(|(node, _)| node.get()).collect::<Vec<_>>(), [3]);
    network.links.isolate(NodeId::new(3));
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(
        names(&nodes[0].0).get("key").await,
        Err(quorate_quorum::error::Error::Unavailable { alive: 1, needed: 2 }.into())
    );
}

#[tokio::test(start_paused = true)]
async fn a_dead_zone_is_removed_without_losing_quorum_writes() {
    let zoned = |count| {
        members(1..=count).map(|member| Member {
            zone: quorate_quorum::view::Zone::new(member.node.get().div_ceil(2) as u32),
            ..member
        })
    };
    let (network, disks, view) = (Network::new(), [1, 2, 3, 4, 5, 6].map(disk), View::new(3, zoned(6)));
    let mut stores = network.bootstrap(&disks, &view).await;
    write_keys(&stores[0], Level::QUORUM).await;
    stores.truncate(4);
    let joint = view.joint(zoned(4));
    stores[0].submit(joint.clone()).await;
    stores[0].submit(joint.complete()).await;
    settle().await;
    settle().await;
    for store in &stores {
        assert_eq!(store.status().lacks, [5, 6].map(NodeId::new));
        store.status().lacks.into_iter().for_each(|dead| store.forsake(dead));
    }
    stores[0].viewed(joint.complete().epoch).await;
    assert_keys(&stores[0]).await;
    assert_eq!(disks[..4].iter().map(records).sum::<usize>(), 3 * KEYS);
}
