//! Restores from copied files and from backup files.

use std::io::ErrorKind;

use quorate_quorum::keyspace::Context;
use quorate_storage::backup::{BackupError, restore};

use super::*;

#[tokio::test(start_paused = true)]
async fn a_node_restored_from_copied_files_forgets_no_acknowledged_write() {
    for restart_all in [false, true] {
        let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
        let mut stores = network.bootstrap(&disks, &view(3)).await;
        let carts = |store: &Store| store.causal(CARTS).unwrap().at(Level::ALL);
        let lock = async |store: &Store, holder: &'static str| {
            store
                .consensus(LOCKS)
                .unwrap()
                .compare_and_set("lock", None, Some(holder.into()))
                .await
                .unwrap()
                .applied
        };
        carts(&stores[0]).put("cart", "before", &Context::default()).await.unwrap();
        let backup = copy(&disks[0]);
        carts(&stores[0]).put("cart", "between", &Context::default()).await.unwrap();
        network.links.isolate(NodeId::new(3));
        assert!(lock(&stores[0], "first").await);
        network.links.heal_all();
        for store in &stores[..if restart_all { 3 } else { 1 }] {
            store.shutdown().await;
        }
        for at in (0..if restart_all { 3 } else { 1 }).rev() {
            let disk = if at == 0 { &backup } else { &disks[at] };
            stores[at] = network.start(disk, config(at as u64 + 1, &view(3))).await;
        }
        assert!(!lock(&stores[0], "second").await);
        carts(&stores[0]).put("cart", "after", &Context::default()).await.unwrap();
        let mut values = carts(&stores[1]).get("cart").await.unwrap().values;
        values.sort();
        assert_eq!(values, ["after", "before", "between"]);
    }
}

#[tokio::test(start_paused = true)]
async fn an_old_copy_revives_no_deleted_key_and_keeps_writes_made_before_it_noticed() {
    let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
    let stores = network.bootstrap(&disks, &view(3)).await;
    write_keys(&stores[0], Level::ALL).await;
    let carts = |store: &Store, level| store.causal(CARTS).unwrap().at(level);
    let backup = copy(&disks[0]);
    names(&stores[0]).delete("0").await.unwrap();
    carts(&stores[0], Level::ALL).put("cart", "between", &Context::default()).await.unwrap();
    tokio::time::sleep(2 * GRACE).await;
    assert_eq!(records(&disks[1]), KEYS - 1, "the tombstone is purged");
    stores[0].shutdown().await;
    network.links.isolate(NodeId::new(1));
    // Its counters pass those of the lost history before any peer can correct them.
    for _ in 0..3 {
        let alone = network.start(&backup, config(1, &view(3))).await;
        for key in 0..KEYS {
            carts(&alone, Level::ONE).put(key.to_string(), "value", &Context::default()).await.unwrap();
        }
        alone.shutdown().await;
    }
    let restored = network.start(&backup, config(1, &view(3))).await;
    carts(&restored, Level::ONE).put("cart", "alone", &Context::default()).await.unwrap();
    network.links.heal_all();
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!([&backup, &disks[1], &disks[2]].map(records), [KEYS - 1; 3]);
    assert_eq!(carts(&stores[1], Level::QUORUM).get("cart").await.unwrap().values.len(), 2);
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_tombstone_outlives_a_recent_copy_of_a_replica_that_got_it_late() {
    let (network, disks) = (Network::new(), [1, 2, 3].map(disk));
    let stores = network.bootstrap(&disks, &view(3)).await;
    network.links.isolate(NodeId::new(1));
    tokio::time::sleep(GRACE).await;
    for key in 0..KEYS {
        names(&stores[1]).delete(key.to_string()).await.unwrap();
    }
    tokio::time::sleep(GRACE - Duration::from_secs(40)).await;
    network.links.heal_all();
    tokio::time::sleep(GRACE / 2).await;
    assert_eq!(disks.each_ref().map(records), [KEYS; 3]);
    tokio::time::sleep(GRACE).await;
    assert_eq!(disks.each_ref().map(records), [0; 3]);
}

#[tokio::test(start_paused = true)]
async fn backups_restore_one_node_or_a_new_cluster() {
    let (network, disks, directory) = (Network::new(), [1, 2, 3].map(disk), tempfile::tempdir().unwrap());
    let file = |node: usize| directory.path().join(node.to_string());
    let restored = |node: usize, store: u128| {
        let mut disk = disk(store);
        restore(file(node), &mut disk).map(|()| disk).unwrap()
    };
    let mut stores = network.bootstrap(&disks, &view(3)).await;
    write_keys(&stores[0], Level::ALL).await;
    for (at, store) in stores.iter().enumerate() {
        store.backup(file(at)).await.unwrap();
        store.consensus(LOCKS).unwrap().set("lock", at.to_string()).await.unwrap();
    }
    names(&stores[0]).delete("0").await.unwrap();
    for (start, store) in [(Start::Join, 10), (Start::Found, 11)] {
        stores[0].shutdown().await;
        stores[0] = network.start(&restored(0, store), Config { start, ..config(1, &view(3)) }).await;
        stores[0].filled().await.unwrap();
        assert_eq!(names(&stores[0]).at(Level::ONE).get("0").await, Ok(None));
    }
    assert_eq!(
        invalid_field(Network::new().try_start(&restored(0, 12), config(2, &view(3))).await).as_deref(),
        Some("node")
    );

    tokio::join!(stores[0].shutdown(), stores[1].shutdown(), stores[2].shutdown());
    let stores = network.bootstrap(&[0, 1, 2].map(|at| restored(at, 20 + at as u128)), &view(3)).await;
    assert_keys(&stores[0]).await;
    stores[1].consensus(LOCKS).unwrap().set("lock", "new").await.unwrap();
    stores[2].shutdown().await;
    let old = network.start(&disks[2], config(3, &view(3))).await;
    settle().await;
    assert_eq!(mismatch(names(&old).get("0").await), Some("cluster"));
}

#[tokio::test(start_paused = true)]
async fn a_bad_backup_or_target_is_an_error_that_changes_nothing() {
    let (network, mut disks, directory) = (Network::new(), [1, 2].map(disk), tempfile::tempdir().unwrap());
    let (file, stores) = (directory.path().join("backup"), network.bootstrap(&disks[..1], &view(1)).await);
    let kind = |result| match result {
        Err(BackupError::File { source, .. }) => Some(std::io::Error::kind(&source)),
        _ => None,
    };
    write_keys(&stores[0], Level::ALL).await;
    stores[0].backup(&file).await.unwrap();
    assert_eq!(kind(stores[0].backup(&file).await), Some(ErrorKind::AlreadyExists));
    stores[0].shutdown().await;
    assert!(matches!(stores[0].backup(directory.path().join("late")).await, Err(BackupError::NotRunning)));
    assert!(matches!(restore(&file, &mut disks[0]), Err(BackupError::NotEmpty)));

    let mut interrupted = disk(3);
    interrupted.fail_next_sync();
    assert!(matches!(restore(&file, &mut interrupted), Err(BackupError::Storage(_))));
    let mut partial = disk(4);
    partial
        .write(&[quorate_storage::Write::State {
            name: quorate_storage::StateName(0xff01),
            value: vec![0].into(),
        }])
        .unwrap();
    assert_eq!(
        invalid_field(network.try_start(&partial, config(1, &view(1))).await).as_deref(),
        Some("recovered")
    );

    let whole = std::fs::read(&file).unwrap();
    std::fs::write(&file, &whole[..whole.len() - 1]).unwrap();
    assert_eq!(kind(restore(&file, &mut disks[1])), Some(ErrorKind::InvalidData));
    assert!(disks[1].recover().unwrap().states.is_empty() && records(&disks[1]) == 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_backup_under_load_shows_one_moment() {
    let (network, directory) = (Network::new(), tempfile::tempdir().unwrap());
    let start =
        async |disk| network.start(&disk, Config { start: Start::Found, ..config(1, &view(1)) }).await;
    let (store, file) = (start(disk(1)).await, directory.path().join("backup"));
    for key in 0..100 {
        names(&store).put(format!("m{key}"), vec![0; 100_000]).await.unwrap();
    }
    // The two keys are on the first and the last page, and "a" is never behind "z".
    let write = async |count: u8| {
        names(&store).put("a", vec![count]).await.unwrap();
        names(&store).put("z", vec![count]).await.unwrap();
    };
    write(0).await;
    let load = async {
        for count in 1..=u8::MAX {
            write(count).await;
        }
    };
    tokio::join!(store.backup(&file), load).0.unwrap();
    store.shutdown().await;
    let mut restored = disk(2);
    restore(&file, &mut restored).unwrap();
    let store = start(restored).await;
    let read = async |key| names(&store).get(key).await.unwrap().unwrap()[0];
    assert!(matches!(read("a").await.checked_sub(read("z").await), Some(0 | 1)));
}
