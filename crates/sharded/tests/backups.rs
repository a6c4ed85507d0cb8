//! Backups, and restores into other clusters.

use std::path::PathBuf;

use quorate_sharded::recovery::{check_backup, verify_backup};
use quorate_sharded::{Config, Error, Handle};
use quorate_transport::faulty::Faults;
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use crate::cluster::{ShardedCluster, scan};
use crate::store::{Command, Newer, Store, UNMIGRATABLE, config, ms};

fn administered(config: &mut Config) {
    config.remote_admin = true;
}

fn restoring(config: &mut Config) {
    (config.remote_admin, config.await_restore) = (true, true);
}

async fn back_up(cluster: &ShardedCluster) -> (TempDir, PathBuf) {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("backup");
    cluster.client.backup_to(&path).await.unwrap();
    (directory, path)
}

#[tokio::test(start_paused = true)]
async fn a_servers_own_client_restores_right_after_the_start() {
    let old = ShardedCluster::new(3, administered).await;
    old.split(2).await;
    let (_directory, path) = back_up(&old).await;
    let expected = scan(&old.client).await;
    let single: fn(&mut Config) = |config| (config.await_restore, config.replicas) = (true, 1);
    let triple: fn(&mut Config) = |config| config.await_restore = true;
    for (size, adjust, node) in [(1, single, 1), (3, triple, 1), (3, triple, 3)] {
        let mut new = ShardedCluster::stopped(size, adjust);
        new.start_all().await;
        new.servers[&node].client().restore_from(&path).await.unwrap();
        assert_eq!(scan(&new.client).await, expected);
        assert!(matches!(new.client.drain(1).await, Err(Error::Rejected(it)) if it.contains("remote_admin")));
    }
}

#[tokio::test(start_paused = true)]
async fn five_nodes_are_restored_onto_three_and_a_repeat_overwrites_nothing() {
    let old = ShardedCluster::new(5, administered).await;
    old.split(9).await;
    old.client.propose("03", Command::Pad(20_000)).await.unwrap();
    let ((_directory, path), mut expected) = (back_up(&old).await, scan(&old.client).await);
    drop(old);
    assert_eq!(verify_backup(&path), Ok(9));

    let mut new = ShardedCluster::stopped(3, restoring);
    new.start_all().await;
    let early = new.client.propose("00", Command::Append(1)).await;
    assert!(matches!(early, Err(Error::Unavailable(_))), "{early:?}");
    assert!(new.servers[&1].health().unwrap_err().to_string().contains("await_restore"));
    // It is interrupted once the first range serves.
    let first = async { while new.client.propose("00", Command::Append(1)).await.is_err() {} };
    new.set_faults(|faults| faults.delay = ms(20));
    tokio::select! { biased; () = first => {}, result = new.client.restore_from(&path) => panic!("{result:?}") }
    assert!(new.servers[&1].health().unwrap_err().to_string().contains("restore is not finished"));
    assert!(matches!(new.client.query("08", ()).await, Err(Error::Unavailable(_))));
    new.client.restore_from(&path).await.unwrap();
    assert!(
        matches!(new.client.restore_from(&path).await, Err(Error::Rejected(it)) if it.contains("already"))
    );
    new.ready().await;
    expected.get_mut("00").unwrap().history.push(1);
    assert_eq!(scan(&new.client).await, expected);
}

#[tokio::test(start_paused = true)]
async fn a_backup_has_each_key_once_while_ranges_split_and_merge() {
    let cluster = ShardedCluster::new(3, administered).await;
    cluster.split(8).await;
    cluster.set_faults(|faults| faults.delay = ms(10));
    let resize = async {
        for bytes in [1, 400].into_iter().cycle() {
            for key in 0..8 {
                cluster.client.propose(format!("{key:02}"), Command::Resize(bytes)).await.unwrap();
            }
            sleep(ms(1500)).await;
        }
    };
    let backups = async {
        let mut counts = std::collections::BTreeSet::new();
        for _ in 0..40 {
            let ((_directory, path), mut keys) = (back_up(&cluster).await, Vec::new());
            check_backup(&path, |range: Store| keys.extend(range.0.into_keys())).unwrap();
            assert_eq!(keys, Vec::from_iter((0..8).map(|key| format!("{key:02}"))));
            counts.insert(verify_backup(&path).unwrap());
        }
        assert!(counts.len() > 2, "{counts:?}");
    };
    tokio::select! { biased; () = backups => {}, () = resize => {} }
}

#[tokio::test(start_paused = true)]
async fn mistakes_change_nothing() {
    let (used, closed) = (ShardedCluster::new(3, administered).await, ShardedCluster::new(3, |_| {}).await);
    used.client.propose("a", Command::Append(1)).await.unwrap();
    let ((directory, path), (_other_directory, other)) = (back_up(&used).await, back_up(&used).await);
    let (cut, bytes) = (directory.path().join("cut"), std::fs::read(&path).unwrap());
    std::fs::write(&cut, &bytes[..bytes.len() - 1]).unwrap();
    let new = closed.servers[&1].client();
    for (result, cause) in [
        (used.client.backup_to(&path).await, "exists"),
        (used.client.restore_from(&path).await, "has had commands"),
        (closed.client.backup_to(directory.path().join("denied")).await, "remote_admin"),
        (closed.client.restore_from(&path).await, "remote_admin"),
        (new.restore_from(&cut).await, "truncated"),
        (new.restore_from(&path).await.and(new.restore_from(&other).await), "another backup"),
    ] {
        let error = result.unwrap_err();
        assert!(error.to_string().starts_with("not done") && error.to_string().contains(cause), "{error}");
    }
    assert_eq!(std::fs::read_dir(&directory).unwrap().count(), 2);
    assert_eq!(used.client.propose("a", Command::Append(2)).await, Ok(2));
    assert_eq!(new.propose("a", Command::Append(2)).await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn a_newer_program_migrates_a_backup_or_refuses_it_and_runs_on() {
    let old = ShardedCluster::new(3, administered).await;
    old.split(3).await;
    let (_directory, sound) = back_up(&old).await;
    old.client.propose(UNMIGRATABLE, Command::Append(1)).await.unwrap();
    let (_other_directory, faulty) = back_up(&old).await;
    check_backup(&sound, |range: Newer| assert!(range.0.0.values().all(|slot| slot.version == 1))).unwrap();
    assert!(check_backup(&faulty, |_: Newer| {}).unwrap_err().to_string().contains("`migrate` panicked"));
    for path in [&sound, &faulty] {
        let mut new = ShardedCluster::stopped(0, |_| {});
        let alone: fn(&mut Config) = |it| {
            (it.replicas, it.remote_admin, it.raft.seed) = (1, true, config(1, 1).raft.seed);
        };
        let server = new.start_as::<Newer>(1, alone).await.0;
        match new.client.restore_from(path).await {
            Err(error) => {
                assert!(*path == faulty && error.to_string().contains("`migrate` panicked"), "{error}")
            }
            Ok(()) => {
                assert!(scan(&new.client).await.values().map(|slot| slot.version).eq([1; 3]));
                let (_directory, newer) = back_up(&new).await;
                let error = check_backup(newer, |_: Store| {}).unwrap_err();
                assert!(error.to_string().contains("application version 1"), "{error}");
            }
        }
        assert!(timeout(ms(3000), server.stopped()).await.is_err());
    }
}

#[tokio::test(start_paused = true)]
async fn a_newer_backup_leaves_the_cluster_free_for_one_that_exceeds_a_command() {
    let old = ShardedCluster::new(3, administered).await;
    old.client.propose("key", Command::Pad(20_000)).await.unwrap();
    let mut upgraded = ShardedCluster::stopped(3, administered);
    let mut servers = Vec::new();
    for node in 1..=3 {
        servers.push(upgraded.start_as::<Newer>(node, administered).await.0);
    }
    servers[0].ready().await.unwrap();
    let (large, newer) = (back_up(&old).await, back_up(&upgraded).await);
    let mut new = ShardedCluster::stopped(3, |config| {
        restoring(config);
        (config.raft.command_bytes_max, config.page_bytes) = (32 << 10, 8 << 10);
    });
    new.start_all().await;
    let refused = new.client.restore_from(&newer.1).await;
    assert!(matches!(refused, Err(Error::Rejected(_))), "{refused:?}");
    new.client.restore_from(&large.1).await.unwrap();
    assert_eq!(scan(&new.client).await, scan(&old.client).await);
}

#[tokio::test(start_paused = true)]
async fn a_cluster_serves_or_is_unhealthy_wherever_a_restore_is_cancelled() {
    let (_directory, path) = back_up(&ShardedCluster::new(3, administered).await).await;
    let cluster = ShardedCluster::new(3, administered).await;
    cluster.set_faults(|faults| faults.delay = ms(20));
    let client = cluster.servers[&2].client();
    for millis in (10..).step_by(10) {
        assert!(timeout(ms(millis), client.restore_from(&path)).await.is_err());
        sleep(ms(300)).await;
        if cluster.servers[&1].health().is_err() {
            break;
        }
        client.query("key", ()).await.unwrap();
    }
    client.restore_from(&path).await.unwrap();
    cluster.ready().await;
}

#[tokio::test(start_paused = true)]
async fn a_slow_download_outlasts_short_interruptions() {
    let cluster = ShardedCluster::new(3, administered).await;
    cluster.client.propose("key", Command::Pad(100_000)).await.unwrap();
    let mut faults = Faults::default();
    faults.bandwidth = Some(40_000);
    cluster.links.values().for_each(|link| link.set_peer(100.into(), faults));
    let interrupt = async {
        for _ in 0..10 {
            sleep(ms(8000)).await;
            cluster.network.isolate(100.into());
            sleep(ms(1500)).await;
            cluster.network.heal_all();
        }
    };
    let ((_directory, path), ()) = tokio::join!(back_up(&cluster), interrupt);
    assert_eq!(verify_backup(path), Ok(1));
}

#[tokio::test(start_paused = true)]
async fn a_restore_onto_three_nodes_does_not_wait_for_one_that_is_down() {
    let old = ShardedCluster::new(3, administered).await;
    old.split(4).await;
    let (_directory, path) = back_up(&old).await;
    let mut new = ShardedCluster::stopped(3, |config| {
        restoring(config);
        config.dead_after = ms(600_000);
    });
    new.start_all().await;
    sleep(ms(5000)).await;
    new.kill(3).await;
    new.client.restore_from(&path).await.unwrap();
    assert_eq!(scan(&new.client).await, scan(&old.client).await);
}
