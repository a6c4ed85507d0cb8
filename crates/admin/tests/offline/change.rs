use quorate_raft::Node;
use quorate_raft::state_machine::Bytes;
use quorate_raft::storage::{HardState, Storage, StoreId, Write};
use quorate_test_support::releases;

use super::*;

fn edit_hard_state(log: &Path, change: impl FnOnce(&mut HardState)) {
    let mut log = Log::open(log).unwrap();
    let mut hard = log.recover().unwrap().hard_state;
    change(&mut hard);
    log.write(&Write { hard_state: Some(hard), ..Write::default() }).unwrap();
    log.sync().unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_survivor_of_each_release_serves_alone_after_a_confirmed_recovery() {
    for data in releases::since("590fed3").map(Data) {
        data.unchanged("raft-2", || {
            let (status, _, preview) = data.run("recover raft-2");
            assert!(status == 1 && preview.contains("are lost") && preview.contains("1, 3"), "{preview}");
            data.expect("recover raft-2 --yes --node 1", REFUSED);
            data.expect("recover raft-2 --yes --group 9", REFUSED);
        });
        assert_eq!(data.expect("recover raft-2 --yes", DONE)["plan"]["node"], "2");
        data.expect("verify raft-2", OK);
        let (log, transport) =
            (Log::open(data.path("raft-2")).unwrap(), MemoryNetwork::new(1.into()).join(2.into()));
        let node = Node::start(Config::new(2), log, crate::Opaque, Arc::new(transport)).await.unwrap();
        node.wait(|status| status.leader.is_some()).await.unwrap();
        node.propose(Bytes::new()).await.unwrap();
        node.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_majority_of_a_group_in_format_1_serves_after_a_confirmed_conversion() {
    let data = Data(releases::since("590fed3").next().unwrap());
    data.unchanged("", || {
        assert!(data.run("inspect raft-1").1.contains("see `convert`"));
        data.expect("convert 1=raft-1 3=raft-3", REFUSED);
        data.expect("convert 1=raft-1 3=raft-3 --yes --group 9", REFUSED);
        data.expect("convert 1=raft-1 3=missing --yes", WRONG_PATH);
        assert_eq!(data.run("convert raft-1 --yes").0, 2);
    });
    let minority = data.expect("convert 1=raft-1 --yes", REFUSED);
    assert!(minority["error"].as_str().unwrap().contains("2 are needed"), "{minority}");
    data.expect("convert 1=raft-1 2=raft-3 --yes", REFUSED);

    let done = data.expect("convert 1=raft-1 3=raft-3 --yes", DONE);
    assert!(done["converted"] == serde_json::json!(["1", "3"]) && done["absent"][0] == "2", "{done}");
    assert_eq!(data.expect("convert 1=raft-1 3=raft-3 --yes", DONE)["converted"], serde_json::json!([]));
    let (network, mut nodes) = (MemoryNetwork::new(1.into()), Vec::new());
    for id in [1, 3] {
        data.expect(&format!("verify raft-{id}"), OK);
        let log = Log::open(data.path(&format!("raft-{id}"))).unwrap();
        nodes.push(
            Node::start(Config::new(id), log, crate::Opaque, Arc::new(network.join(id.into())))
                .await
                .unwrap(),
        );
    }
    nodes[0].wait(|status| status.leader.is_some()).await.unwrap();
    nodes[0].propose(Bytes::new()).await.unwrap();
    for node in nodes {
        node.shutdown().await;
    }
}

#[test]
fn a_log_that_names_no_node_needs_the_flag() {
    let data = Data(releases::since("590fed3").next().unwrap());
    edit_hard_state(&data.path("raft-2"), |hard| hard.stores.clear());
    data.expect("recover raft-2 --yes", REFUSED);
    data.expect("recover raft-2 --yes --node 2", DONE);
}

#[test]
fn a_recovery_warns_of_a_doubtful_replica_and_takes_only_the_metadata_of_a_sharded_node() {
    let data = Data::released();
    // A flag of the stored identity, or its salt, which a replaced disk changes.
    for (log, key, bit, note) in [
        ("raft-1", b"\xffqrCLUST", 4, "quarantined"),
        ("raft-2", b"\xffqrCLUST", 2, "fenced"),
        ("raft-3", b"\xffqrOWNER", 1, "rebuilding"),
    ] {
        edit_hard_state(&data.path(log), |hard| {
            let word = hard.stores.get_mut(&u64::from_be_bytes(*key).into()).unwrap();
            *word = StoreId::new(word.get() ^ bit);
        });
        assert_eq!(data.expect(&format!("inspect {log}"), INSPECTED)["groups"][0][note], true);
        assert!(
            data.run(&format!("recover {log}"))
                .2
                .contains(&format!("warning: this replica of group 0 is {note}"))
        );
    }
    data.expect("verify raft-1", (1, "quarantined"));
    data.expect("recover raft-1 --yes", DONE);
    data.expect("verify raft-1", OK);
    assert!(data.run("recover raft-database").2.contains("warning: database not checked"));
    let refusal = data.expect("recover sharded/node-1 --yes --group 2", REFUSED);
    assert!(refusal["error"].as_str().unwrap().contains("quorate-sharded"));
    assert!(
        data.expect("recover sharded/node-1 --yes", DONE)["plan"]["effects"].to_string().contains("`rejoin`")
    );
    data.expect("recover sharded/node-1 --yes", REFUSED);
    let groups = || Log::open(data.path("sharded/node-2")).unwrap().groups();
    let before = groups();
    data.expect("rejoin raft-1 --force --yes", REFUSED);
    data.expect("rejoin sharded/node-2 --force", REFUSED);
    data.expect("rejoin sharded/node-2 --recovered 1/1 --yes", REFUSED);
    for check in ["--recovered 99/1", "--force"] {
        data.expect(&format!("rejoin sharded/node-2 {check} --yes"), DONE);
        assert_eq!(groups(), before[1..]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_restored_and_a_recovered_store_serve_their_data() {
    let data = Data::empty();
    data.write_kv("old").await;
    data.expect("restore old.backup new/log --node 1 --yes", DONE);
    data.expect("verify new --store old/store.redb", WRONG_PATH);
    let identity = fs::read(data.path("old/log/raft-identity")).unwrap();
    data.expect("recover old --yes", DONE);
    assert_ne!(fs::read(data.path("old/log/raft-identity")).unwrap(), identity);
    for name in ["new", "old"] {
        data.expect(&format!("verify {name}"), OK);
        let kv = data.start_kv(name).await;
        kv.node().wait(|status| status.leader.is_some()).await.unwrap();
        assert_eq!(kv.get("key").await.unwrap().unwrap().value, VALUE);
        kv.shutdown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_refused_restore_creates_nothing() {
    let data = Data::empty();
    data.write_kv("old").await;
    fs::rename(data.path("old/log"), data.path("moved")).unwrap();
    fs::copy(data.path("old.backup"), data.path("damaged")).unwrap();
    data.edit("damaged", |bytes| bytes[60] ^= 1);
    data.unchanged("", || {
        let preview = data.expect("restore old.backup new --node 1", REFUSED);
        assert!(preview["plan"]["effects"][0].as_str().unwrap().contains("are lost"));
        data.expect("restore damaged new --node 1 --yes", DAMAGED);
        data.expect("restore typo new --node 1 --yes", WRONG_PATH);
        data.expect("restore old.backup moved --node 1 --yes", REFUSED);
        data.expect("restore old.backup moved --node 2 --group 5 --yes", REFUSED);
        data.expect("restore old.backup old/log --node 1 --yes", REFUSED);
    });
    fs::remove_file(data.path("old/store.redb")).unwrap();
    data.unchanged("", || drop(data.expect("restore old.backup old --node 1 --yes", REFUSED)));
    data.expect("restore old.backup old/log --node 1 --yes", DONE);
}

#[test]
fn only_the_named_group_of_a_shared_log_changes() {
    let data = Data::released();
    let before = data.expect("verify raft-1", OK);
    data.expect("restore raft.backup raft-1 --group 5 --node 1 --yes", DONE);
    data.expect("recover raft-1 --group 5 --yes", DONE);
    let after = data.expect("verify raft-1", OK);
    assert!(after["groups"][0] == before["groups"][0] && after["groups"][1]["group"] == 5, "{after}");
}

#[tokio::test(start_paused = true)]
async fn a_store_and_a_log_stand_in_for_each_other() {
    let data = Data::empty();
    let serves = async |name| {
        let kv = data.start_kv(name).await;
        assert_eq!(kv.get("key").await.unwrap().unwrap().value, VALUE);
        kv.shutdown().await;
    };
    let kv = data.start_kv("whole").await;
    kv.put("key", VALUE).await.unwrap();
    kv.shutdown().await;
    // A member in memory leaves a snapshot with data.
    let (log, mut config) = (Log::open(data.path("parts/log")).unwrap(), config_alone(1));
    config.snapshot_part_bytes = 64 << 10;
    let transport = Arc::new(MemoryNetwork::new(1.into()).join(1.into()));
    let kv = Member::start_with(config, log, transport, Store::in_memory(), ServerConfig::default())
        .await
        .unwrap();
    kv.put("key", VALUE).await.unwrap();
    kv.put("large", vec![1; 100_000]).await.unwrap();
    kv.node().snapshot().await.unwrap();
    kv.shutdown().await;
    serves("parts").await;

    for name in ["whole", "parts"] {
        let store = format!("{name}/store.redb");
        data.edit(&store, |bytes| bytes[..8192].fill(0));
        for command in ["verify", "recover"] {
            let found = data.expect(&format!("{command} {name}"), DAMAGED);
            assert!(found["problems"][0]["remedy"].as_str().unwrap().contains("file away"), "{found}");
        }
        fs::remove_file(data.path(&store)).unwrap();
        data.expect(&format!("verify {name}"), OK);
        serves(name).await;
    }
    for path in contents(&data.path("parts/log"))
        .keys()
        .filter_map(|path| path.to_str())
        .filter(|path| path.contains("parts-0-p"))
    {
        data.edit(path, |bytes| bytes[60] ^= 1);
    }
    assert!(data.expect("recover parts --yes", DONE)["warnings"].to_string().contains("damaged snapshot"));
    serves("parts").await;
}

#[tokio::test(start_paused = true)]
async fn a_node_does_not_start_empty_beside_a_backup_in_the_wrong_directory() {
    let data = Data::empty();
    data.write_kv("old").await;
    for (restored, opened) in [("below/log", "below"), ("above", "above/log")] {
        data.expect(&format!("restore old.backup {restored} --node 1 --yes"), DONE);
        data.expect(&format!("verify {restored}"), OK);
        data.expect(&format!("recover {restored} --yes"), DONE);
        let error = Log::open(data.path(opened)).unwrap_err().to_string();
        assert!(error.contains("a backup was restored into"), "{error}");
    }
    fs::create_dir(data.path("moved")).unwrap();
    fs::rename(data.path("above"), data.path("moved/log")).unwrap();
    assert_eq!(data.start_kv("moved").await.get("key").await.unwrap().unwrap().value, VALUE);
    // A log that has been opened no longer stands in the way of another.
    Log::open(data.path("moved/log/nested")).unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_node_does_not_start_on_an_interrupted_restore_which_can_be_repeated() {
    let data = Data::empty();
    data.write_kv("old").await;
    Log::open(data.path("new/log")).unwrap();
    fs::write(data.path("new/log/raft-restoring-0"), "").unwrap();
    data.expect("verify new", DAMAGED);
    data.expect("restore old.backup new/log --node 1 --group 1 --yes", DONE);
    data.expect("verify new --group 1", DAMAGED);
    for path in ["new", "new/log", "new/log/log"] {
        assert!(Log::open(data.path(path)).unwrap_err().to_string().contains("has not finished"));
    }
    data.expect("restore old.backup new/log --node 1 --yes", DONE);
    assert_eq!(data.start_kv("new").await.get("key").await.unwrap().unwrap().value, VALUE);
}

#[tokio::test(start_paused = true)]
async fn a_clone_serves_its_data_under_the_new_name_only() {
    let (data, staging) = (Data::released(), ClusterId::from_name("staging").unwrap());
    data.write_kv("copy").await;
    data.unchanged("copy", || drop(data.expect("clone copy staging", REFUSED)));
    data.expect("clone sharded/node-1 staging --yes", REFUSED);
    data.expect("clone copy staging --yes", DONE);
    data.expect("clone copy staging --yes", REFUSED);
    assert_eq!(data.expect("verify copy", OK)["groups"][0]["cluster"], staging.to_string());
    assert!(data.start_kv_in(1.into(), "copy").await.unwrap_err().to_string().contains("another name"));
    let kv = data.start_kv_in(staging, "copy").await.unwrap();
    kv.node().wait(|status| status.leader.is_some()).await.unwrap();
    assert_eq!(kv.get("key").await.unwrap().unwrap().value, VALUE);
}

#[tokio::test(start_paused = true)]
async fn a_poison_command_is_shown_and_skipped() {
    let data = Data::empty();
    let start = async || {
        let (log, transport) =
            (Log::open(data.path("log")).unwrap(), MemoryNetwork::new(1.into()).join(1.into()));
        Node::start(config_alone(1), log, crate::Opaque, Arc::new(transport)).await.unwrap()
    };
    let node = start().await;
    node.propose("poison").await.unwrap_err();
    node.stopped().await;
    let index = data.expect("inspect log", INSPECTED)["groups"][0]["panic"]["first"].as_u64().unwrap();
    data.unchanged("log", || {
        data.expect(&format!("skip log {index}"), REFUSED);
        data.expect(&format!("skip log {} --yes", index - 1), REFUSED);
    });
    data.expect("skip log 1 --yes --force", REFUSED);
    data.expect(&format!("skip log {index} --yes"), DONE);
    start().await.propose(Bytes::new()).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_service_names_its_group_and_its_store() {
    let data = Data::empty();
    data.write_kv("old").await;
    let restore = "restore old.backup new/log --node 7 --yes --service \"db-0\"";
    fs::create_dir(data.path("new")).unwrap();
    fs::copy(data.path("old/store.redb"), data.path("new/db-0.redb")).unwrap();
    data.expect(restore, REFUSED);
    fs::remove_file(data.path("new/db-0.redb")).unwrap();
    data.expect(restore, DONE);
    assert_eq!(Log::open(data.path("new/log")).unwrap().groups(), [41_448_534_490_885]);
    assert_eq!(data.run("inspect new --service $NAME").0, 2);
}
