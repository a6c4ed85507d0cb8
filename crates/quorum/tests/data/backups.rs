//! Backups of a whole store, and the check of a node's records.

use std::path::Path;

use quorate_quorum::Level;
use quorate_quorum::admin::{Admin, Server};
use quorate_quorum::error::StartError;
use quorate_quorum::keyspace::Context;
use quorate_storage::backup::{BackupError, BackupInfo, restore};
use quorate_storage::{Key, StorageError, Write};

use super::*;

/// Starts node 9 alone on the backup, in a network of its own.
async fn restored(file: &Path, change: impl FnOnce(&mut Config)) -> Result<Store, StartError> {
    let cluster = Cluster::stopped(1);
    let mut disk = SimulatedStorage::new(StoreId::new(99));
    restore(file, &mut disk).unwrap();
    let mut config = Config::single_node(9);
    config.keyspaces = cluster.config(9, Start::Found).keyspaces;
    change(&mut config);
    let wall = Wall { started: cluster.started, lead: 10 * SECOND };
    let transport = Arc::new(cluster.network.join(NodeId::new(9)));
    let store = Store::builder(transport, disk, config).wall(wall).start().await?;
    store.ready().await.unwrap();
    Ok(store)
}

#[tokio::test(start_paused = true)]
async fn one_file_has_the_quorum_writes_of_each_type_while_a_member_is_down() {
    let mut cluster = Cluster::new(5).await;
    let keys = ["a", "b", "c", "d"];
    for key in keys {
        cluster.sessions(1).put(key, "old").await.unwrap();
        cluster.sessions(1).put(format!("deleted {key}"), "old").await.unwrap();
    }
    // The node that makes the backup misses these writes.
    cluster.stop(2).await;
    let store = cluster.store(1);
    for key in keys {
        cluster.sessions(1).put(key, "new").await.unwrap();
        cluster.sessions(1).delete(format!("deleted {key}")).await.unwrap();
        cluster.sessions(1).put_with_ttl(format!("brief {key}"), "open", 30 * SECOND).await.unwrap();
        store.causal("notes".into()).unwrap().put(key, "note", &Default::default()).await.unwrap();
        store.register("flags".into()).unwrap().write(key, "on").await.unwrap();
        store.consensus("locks".into()).unwrap().set(key, "ada").await.unwrap();
        store.set(CARTS).unwrap().add(key, "book").await.unwrap();
        store.map(ORDERS).unwrap().insert(key, "city", "Oslo").await.unwrap();
        store.counter(VIEWS).unwrap().increment(key, 7).await.unwrap();
    }
    cluster.stop(1).await;
    cluster.start(2, Start::Join).await;
    cluster.store(2).ready().await.unwrap();
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("whole");
    let info = cluster.store(2).backup_whole_store(&file).await.unwrap();
    assert!(info.is_whole_store() && info.is_complete());

    let store = restored(&file, |_| {}).await.unwrap();
    assert_eq!(store.verify().await.unwrap(), 8 * keys.len() as u64);
    let sessions = store.last_writer(SESSIONS).unwrap();
    for key in keys {
        assert_eq!(sessions.get(key).await.unwrap(), Some("new".into()));
        assert_eq!(sessions.get(format!("deleted {key}")).await.unwrap(), None);
        assert_eq!(sessions.get(format!("brief {key}")).await.unwrap(), Some("open".into()));
        assert_eq!(store.causal("notes".into()).unwrap().get(key).await.unwrap().values, ["note"]);
        assert_eq!(store.set(CARTS).unwrap().get(key).await.unwrap().to_vec(), ["book"]);
        assert_eq!(store.map(ORDERS).unwrap().get(key).await.unwrap().get("city").unwrap(), "Oslo");

        // The new store continues above the old versions.
        let flags = store.register("flags".into()).unwrap();
        assert_eq!(flags.read(key).await.unwrap(), Some("on".into()));
        flags.write(key, "off").await.unwrap();
        assert_eq!(flags.read(key).await.unwrap(), Some("off".into()));
        let locks = store.consensus("locks".into()).unwrap();
        assert_eq!(locks.get(key).await.unwrap(), Some("ada".into()));
        locks.set(key, "bob").await.unwrap();
        assert_eq!(locks.get(key).await.unwrap(), Some("bob".into()));
        let views = store.counter(VIEWS).unwrap();
        views.increment(key, 1).await.unwrap();
        assert_eq!(views.get(key).await.unwrap(), 8);
    }
    sleep(30 * SECOND).await;
    assert_eq!(sessions.get("brief a").await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn an_operator_downloads_a_store_of_several_pages_and_parts() {
    let mut cluster = Cluster::stopped(1);
    let transport = Arc::new(cluster.network.join(NodeId::new(1)));
    cluster.start_on(transport.clone(), cluster.config(1, Start::Found)).await;
    cluster.ready().await;
    let _server = Server::start(cluster.store(1), transport).unwrap();
    for key in 0..1100 {
        let bytes = if key < 3 { 400 << 10 } else { 1 };
        cluster.sessions(1).put(format!("{key:04}"), vec![7; bytes]).await.unwrap();
    }
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("whole");
    let admin = Admin::new(Arc::new(cluster.network.join(NodeId::new(100))), "memory:1");
    let info = admin.backup_whole_store(&file).await.unwrap();
    assert_eq!(BackupInfo::read_whole_store(&file).unwrap(), info);

    // An existing file is neither overwritten nor deleted.
    admin.backup_whole_store(&file).await.unwrap_err();
    assert_eq!(restored(&file, |_| {}).await.unwrap().verify().await.unwrap(), 1100);

    let of_one_node = directory.path().join("node");
    cluster.store(1).backup(&of_one_node).await.unwrap();
    let error = BackupInfo::read_whole_store(&of_one_node).unwrap_err();
    assert!(error.to_string().contains("one node's storage"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_backup_without_a_quorum_leaves_no_file() {
    let mut cluster = Cluster::new(3).await;
    cluster.stop(2).await;
    cluster.stop(3).await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("whole");
    let error = cluster.store(1).backup_whole_store(&file).await.unwrap_err();
    assert!(matches!(error, BackupError::Unavailable(_)), "{error}");
    assert!(!file.exists());
}

/// A store without the keyspace `SESSIONS`, whose first nodes have then been restarted with it.
async fn while_adding_sessions(nodes: u64, upgraded: u64) -> Cluster {
    let mut cluster = Cluster::stopped(nodes);
    cluster.has_sessions = false;
    for node in 1..=nodes {
        cluster.start(node, Start::Found).await;
    }
    cluster.ready().await;
    cluster.has_sessions = true;
    for node in 1..=upgraded {
        cluster.restart(node).await;
    }
    sleep(SECOND).await;
    cluster
}

#[tokio::test(start_paused = true)]
async fn each_backup_during_a_deploy_has_the_writes_of_the_added_keyspace_or_fails() {
    for (nodes, upgraded) in [(3, 1), (3, 2), (3, 3), (5, 1), (5, 2), (5, 3), (5, 4)] {
        let cluster = while_adding_sessions(nodes, upgraded).await;
        let sessions = cluster.sessions(1);
        let put = async |key: u8| sessions.put(vec![key], "open").await.is_ok().then_some(key);
        let acknowledged = futures_util::future::join_all((0..20).map(put)).await;
        let acknowledged = Vec::from_iter(acknowledged.into_iter().flatten());
        assert_eq!(acknowledged.is_empty(), upgraded == 1);
        // The first node is new, and the last one is the last to be upgraded.
        for node in [1, nodes] {
            let case = format!("node {node}, with {upgraded} of {nodes} upgraded");
            let directory = tempfile::tempdir().unwrap();
            let file = directory.path().join("whole");
            if let Err(error) = cluster.store(node).backup_whole_store(&file).await {
                assert!(matches!(error, BackupError::Unavailable(_)) && !file.exists(), "{case}: {error}");
                let must_succeed = upgraded == 1 || (node <= upgraded && nodes - upgraded <= 1);
                assert!(!must_succeed, "{case}: {error}");
                continue;
            }
            let store = restored(&file, |_| {}).await.unwrap();
            for &key in &acknowledged {
                let value = store.last_writer(SESSIONS).unwrap().get(vec![key]).await.unwrap();
                assert_eq!(value, Some("open".into()), "{case}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_old_node_makes_no_backup_while_a_member_that_it_cannot_reach_may_have_been_upgraded() {
    let mut cluster = while_adding_sessions(3, 1).await;
    cluster.stop(2).await;
    sleep(30 * SECOND).await;
    let directory = tempfile::tempdir().unwrap();
    let error = cluster.store(3).backup_whole_store(directory.path().join("whole")).await.unwrap_err();
    assert!(error.to_string().contains("this node lacks"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_restored_store_starts_only_alone_and_with_its_keyspaces() {
    let cluster = Cluster::new(1).await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("whole");
    cluster.store(1).backup_whole_store(&file).await.unwrap();
    let refused = async |change: fn(&mut Config)| match restored(&file, change).await {
        Err(StartError::Config(error)) => error.field().to_owned(),
        other => panic!("{other:?}"),
    };
    assert_eq!(refused(|config| config.view = View::new(3, [9, 10].map(Member::from))).await, "view");
    assert_eq!(refused(|config| config.keyspaces.retain(|id, _| *id != VIEWS)).await, "keyspaces");
    assert_eq!(refused(|config| config.keyspaces.extend([(VIEWS, Keyspace::SET)])).await, "keyspaces");
}

#[tokio::test(start_paused = true)]
async fn verify_names_a_corrupt_record() {
    let mut cluster = Cluster::new(3).await;
    cluster.sessions(1).at(Level::ALL).put("ada", "open").await.unwrap();
    assert_eq!(cluster.store(1).verify().await.unwrap(), 1);
    let key = Key::new(SESSIONS, "ada");
    let disk = cluster.disks.get_mut(&1).unwrap();
    let mut record = disk.get(&key).unwrap().unwrap().to_vec();
    record[5] ^= 1;
    disk.write(&[Write::Record { key, record: Some(record.into()) }]).unwrap();
    let error = cluster.store(1).verify().await.unwrap_err();
    assert!(matches!(&error, StorageError::Damaged { what, .. } if what.contains("ada")), "{error}");
    assert_eq!(cluster.store(2).verify().await.unwrap(), 1);
}

/// Both starts have the same store ID, as on two copies of one restored volume.
#[tokio::test(start_paused = true)]
async fn no_dot_repeats_on_a_copy_of_restored_storage() {
    let cluster = Cluster::new(1).await;
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("whole");
    cluster.store(1).backup_whole_store(&file).await.unwrap();

    let store = restored(&file, |_| {}).await.unwrap();
    let notes = store.causal("notes".into()).unwrap();
    let seen = notes.put("key", "discarded", &Context::default()).await.unwrap();

    let store = restored(&file, |_| {}).await.unwrap();
    let notes = store.causal("notes".into()).unwrap();
    notes.put("key", "unseen", &Context::default()).await.unwrap();
    notes.put("key", "replacement", &seen).await.unwrap();
    let mut values = notes.get("key").await.unwrap().values;
    values.sort();
    assert_eq!(values, ["replacement", "unseen"]);
}
