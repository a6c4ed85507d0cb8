//! Three members on redb in this process, one of which has a damaged store.

use std::fs;
use std::path::Path;
use std::sync::Arc;

use quorate_kv::error::{ClientError, Error, Outcome};
use quorate_kv::raft::StateMachine;
use quorate_kv::raft::recovery::Backup;
use quorate_kv::raft::state_machine::Checkpoint;
use quorate_kv::{Config, Handle, Keys, Kv, Log, Member, ServerConfig, Store};
use quorate_transport::MemoryNetwork;
use tokio::time::{sleep, timeout};

use crate::cluster::SECOND;

async fn start(network: &MemoryNetwork, directory: &Path, id: u64, members: u64) -> Member {
    let mut config = Config::new(id).members((1..=members).map(|id| (id, format!("memory:{id}"))));
    // Without the scrub and a cache, it is a call that meets the damage.
    (config.snapshot_keep_entries, config.scrub_interval) = (0, None);
    let store = Store::open_healing(directory.join(format!("store{id}")), 0).unwrap();
    let (log, transport) =
        (Log::open_healing(directory.join(format!("log{id}"))).unwrap(), network.join(id.into()));
    Member::start_with(config, log, Arc::new(transport), store, ServerConfig::default()).await.unwrap()
}

/// One bit turns 1000 into 9000.
fn flip(file: &Path) {
    let mut bytes = fs::read(file).unwrap();
    let at = bytes.windows(8).position(|window| window == b"EUR 1000").unwrap();
    bytes[at + 4] ^= 8;
    fs::write(file, bytes).unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_flipped_value_is_not_served_applied_or_backed_up_and_its_member_heals() {
    for first_use in ["restart", "get", "watch", "write", "backup"] {
        println!("{first_use}");
        timeout(300 * SECOND, heal(first_use, tempfile::tempdir().unwrap().path())).await.unwrap();
    }
}

async fn heal(first_use: &str, directory: &Path) {
    let (network, mut members) = (MemoryNetwork::new(1.into()), Vec::new());
    for id in 1..=3 {
        members.push(start(&network, directory, id, 3).await);
    }
    let kv = Kv::connect(Arc::new(network.join(9.into())), "memory:1,memory:2,memory:3").unwrap();
    // An open reads the root of each table, so the value gets a leaf below it. This key fills a page.
    kv.put([b'o'; 4096], [0; 9000]).await.unwrap();
    kv.put("balance", "EUR 1000").await.unwrap();
    sleep(5 * SECOND).await;
    let id = members[0].status().leader.unwrap().get();
    let (at, file) = (id as usize - 1, directory.join(format!("store{id}")));
    members[at].node().snapshot().await.unwrap();
    if first_use == "restart" {
        members.remove(at).shutdown().await;
        network.crash(id.into());
    }
    flip(&file);
    match first_use {
        "restart" => {
            members.insert(at, start(&network, directory, id, 3).await);
            assert_eq!(members[at].get("balance").await.unwrap().unwrap().value, "EUR 1000");
        }
        "get" => assert_eq!(kv.get("balance").await.unwrap().unwrap().value, "EUR 1000"),
        "watch" => {
            let change = kv.watch_from("balance", 1).next().await.unwrap().remove(0);
            assert_eq!(change.entry.unwrap().value, "EUR 1000");
        }
        "backup" => {
            let backup = directory.join("backup");
            assert!(members[at].node().backup_to(&backup).await.is_err() && !backup.exists());
        }
        _ => {}
    }
    assert_eq!(kv.compare_and_set("balance", "EUR 1000", "EUR 900").await, Ok(true));
    for member in &members {
        let entry = member.get("balance").await.unwrap().unwrap();
        assert_eq!((entry.value, entry.mod_revision), ("EUR 900".into(), 4));
        while member.health().is_err() {
            sleep(SECOND).await;
        }
    }
    assert!(file.with_extension("damaged-1").exists());
}

#[tokio::test(start_paused = true)]
async fn a_marker_does_not_hinder_a_restore_or_a_new_start() {
    let directory = tempfile::tempdir().unwrap();
    let [backup, log, store] = ["backup", "log1", "store1"].map(|name| directory.path().join(name));
    for is_restored in [false, true, false] {
        if is_restored {
            Backup::restore_file(&backup, Log::open(&log).unwrap(), 1).unwrap();
        }
        let _ = fs::remove_file(&backup);
        let member = start(&MemoryNetwork::new(1.into()), directory.path(), 1, 1).await;
        assert_eq!(member.get("a").await.unwrap().is_some(), is_restored);
        member.put("a", "").await.unwrap();
        member.node().snapshot().await.unwrap();
        member.node().backup_to(&backup).await.unwrap();
        member.shutdown().await;
        fs::remove_dir_all(&log).and_then(|()| fs::remove_file(&store)).unwrap();
        assert!(store.with_extension("marker").exists());
    }
}

#[tokio::test(start_paused = true)]
async fn a_store_that_a_majority_contradicts_is_backed_up_even_if_its_member_stops_first() {
    for is_at_limit in [false, true] {
        let (directory, network) = (tempfile::tempdir().unwrap(), MemoryNetwork::new(1.into()));
        let (path, mut members) = (directory.path(), Vec::new());
        let backups = || {
            let files = fs::read_dir(path).unwrap().map(|entry| entry.unwrap().path());
            Vec::from_iter(files.filter(|file| file.to_str().unwrap().contains("store3.diverged-")))
        };
        if is_at_limit {
            (1001..=1003)
                .for_each(|index| fs::write(path.join(format!("store3.diverged-{index}")), "").unwrap());
        }
        // This one starts with other rows, which pass its own checks.
        let mut store = Store::open(path.join("store3"), 0).unwrap();
        let disk = (Store::hooks().database)(&mut store).unwrap();
        disk.restore(&mut &other_state("").await[..]).unwrap();
        disk.commit(&Checkpoint::default(), true).unwrap();
        drop(store);
        for id in 1..=3 {
            members.push(start(&network, path, id, 3).await);
        }
        if is_at_limit {
            assert!(members[2].stopped().await.to_string().contains("diverged again"));
            members.remove(2).shutdown().await;
            network.crash(3.into());
            backups().iter().for_each(|backup| fs::remove_file(backup).unwrap());
            members.push(start(&network, path, 3, 3).await);
        }
        sleep(30 * SECOND).await;
        assert_eq!(members[2].get("only here").await, Ok(None));

        let restored = tempfile::tempdir().unwrap();
        Backup::restore_file(&backups()[0], Log::open(restored.path().join("log1")).unwrap(), 1).unwrap();
        let member = start(&MemoryNetwork::new(1.into()), restored.path(), 1, 1).await;
        assert!(member.get("only here").await.unwrap().is_some());
    }
}

#[tokio::test(start_paused = true)]
async fn stores_that_all_differ_refuse_calls_until_one_is_kept() {
    let directory = tempfile::tempdir().unwrap();
    let network = MemoryNetwork::new(1.into());
    let mut members = Vec::new();
    for id in 1..=3 {
        let mut store = Store::open(directory.path().join(format!("store{id}")), 0).unwrap();
        let disk = (Store::hooks().database)(&mut store).unwrap();
        disk.restore(&mut &other_state(&id.to_string()).await[..]).unwrap();
        disk.commit(&Checkpoint::default(), true).unwrap();
    }
    for id in 1..=3 {
        members.push(start(&network, directory.path(), id, 3).await);
    }
    for member in &members {
        member.node().wait(|status| status.is_disputed).await.unwrap();
        let errors = [member.get("only here").await.unwrap_err(), member.put("a", "b").await.unwrap_err()];
        for error in errors {
            assert!(matches!(error, Error::Client(ClientError::Disputed(_))), "{error:?}");
            assert_eq!(error.outcome(), Outcome::NotDone);
        }
        assert!(member.health().is_err());
    }

    let remote = Kv::connect(Arc::new(network.join(9.into())), "memory:1").unwrap();
    assert!(matches!(remote.put("a", "b").await, Err(Error::Client(ClientError::Disputed(_)))));

    members[1].node().keep_replica().await.unwrap();
    assert_eq!(remote.get("a").await, Ok(None));
    for (id, member) in (1..).zip(&members) {
        assert_eq!(member.get("only here").await.unwrap().unwrap().value, "2");
        let files = fs::read_dir(directory.path()).unwrap().map(|entry| entry.unwrap().file_name());
        let backups =
            files.filter(|name| name.to_str().unwrap().starts_with(&format!("store{id}.diverged-")));
        assert_eq!(backups.count(), usize::from(id != 2));
    }
}

async fn other_state(value: &str) -> Vec<u8> {
    let directory = tempfile::tempdir().unwrap();
    let member = start(&MemoryNetwork::new(1.into()), directory.path(), 1, 1).await;
    member.put("only here", value.to_owned()).await.unwrap();
    member.node().local(|store| store.snapshot().into()).await.unwrap()
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn a_flipped_value_in_the_value_log_is_not_served_or_copied_and_its_member_heals() {
    for first_use in ["get", "scan", "write", "backup", "rewrite"] {
        println!("{first_use}");
        let directory = tempfile::tempdir().unwrap();
        let directory = directory.path();
        let network = MemoryNetwork::new(1.into());
        let mut members = Vec::new();
        for id in 1..=3 {
            members.push(start(&network, directory, id, 3).await);
        }
        let value = |key: u32| format!("EUR {}{}", 980 + key, " ".repeat(1000));
        for key in 0..40 {
            members[0].put(key.to_string(), value(key)).await.unwrap();
        }
        sleep(5 * SECOND).await;
        let damaged = &members[1];
        damaged.node().snapshot().await.unwrap();
        let file = directory.join("store2");
        assert!(fs::read(&file).unwrap().starts_with(b"quorate-kv file\x04"));
        flip(&file);

        match first_use {
            "get" => assert_eq!(damaged.get("20").await.unwrap().unwrap().value, value(20)),
            "scan" => {
                let expected = members[0].scan(Keys::all()).all().await.unwrap();
                assert_eq!(damaged.scan(Keys::all()).all().await, Ok(expected));
            }
            "write" => assert!(members[0].put("20", value(20)).await.is_ok()),
            "backup" => assert!(damaged.node().backup_to(directory.join("backup")).await.is_err()),
            _ => assert!(damaged.reclaim_space().await.is_err()),
        }
        sleep(30 * SECOND).await;
        assert!(file.with_extension("damaged-1").exists());
        damaged.health().unwrap();
        assert_eq!(damaged.get("20").await.unwrap().unwrap().value, value(20));
    }
}
