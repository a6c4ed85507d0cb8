//! `Kv::mirror` through the events of a `Cluster`.
#![expect(clippy::unwrap_used, reason = "the helpers of a test")]

use std::sync::Arc;
use std::time::Duration;

use quorate::cluster::{Cluster, Handle, TestCluster};
use quorate::kv::handle::Mirror;
use quorate::kv::{Config, Keys, Kv, Member, Op, Txn};
use quorate::raft::storage::Memory;
use quorate::transport::MemoryNetwork;
use tokio::time::{sleep, timeout};

use crate::fixture::soon;

async fn stores() -> TestCluster<Member> {
    TestCluster::start(3, async |node: &Cluster| node.kv("kv").await).await.unwrap()
}

async fn loaded(kv: &Kv) -> Mirror {
    let mirror = kv.mirror(Keys::prefix("c/"));
    soon(mirror.loaded()).await.unwrap();
    mirror
}

async fn until_equal(mirror: &Mirror, kv: &Kv) {
    let expected = kv.scan(Keys::prefix("c/")).all().await.unwrap();
    soon(async {
        while mirror.entries().unwrap() != expected || mirror.health().is_err() {
            sleep(SECOND / 10).await;
        }
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_mirror_of_a_member_that_is_cut_off_is_unhealthy() {
    let nodes = stores().await;
    let mirror = loaded(nodes.app(0)).await;
    nodes.isolate(0);
    sleep(10 * SECOND).await;
    nodes.app(1).put("c/a", "1").await.unwrap();
    assert_eq!(mirror.get("c/a"), Ok(None));
    assert!(mirror.health().unwrap_err().to_string().contains("stale"));
    nodes.heal();
    until_equal(&mirror, nodes.app(1)).await;
}

#[tokio::test(start_paused = true)]
async fn a_clients_mirror_follows_a_rolling_restart_and_each_isolated_server() {
    let mut nodes = stores().await;
    let kv = nodes.client().kv("kv").unwrap();
    let mirror = loaded(&nodes.client().kv("kv").unwrap()).await;
    for number in 0..3 {
        nodes.stop_when_safe(number).await.unwrap();
        kv.put("c/stopped", number.to_string()).await.unwrap();
        until_equal(&mirror, &kv).await;
        nodes.restart(number).await.unwrap();
        nodes.ready().await.unwrap();
        nodes.isolate(number);
        sleep(3 * SECOND).await;
        kv.put("c/isolated", number.to_string()).await.unwrap();
        until_equal(&mirror, &kv).await;
        nodes.heal();
        nodes.ready().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn a_clients_mirror_is_unhealthy_without_a_majority() {
    let mut nodes = stores().await;
    let mirror = loaded(&nodes.client().kv("kv").unwrap()).await;
    nodes.crash(0).await;
    nodes.crash(1).await;
    sleep(60 * SECOND).await;
    assert!(!mirror.health().unwrap_err().is_stopped());
}

#[tokio::test(start_paused = true)]
async fn a_mirror_on_a_new_disk_never_looks_empty() {
    let mut nodes = stores().await;
    nodes.app(0).put("c/a", "1").await.unwrap();
    nodes.replace_disk(2).await.unwrap();
    let mirror = nodes.app(2).mirror(Keys::prefix("c/"));
    while let Err(error) = mirror.get("c/a") {
        assert!(error.is_transient(), "{error}");
        sleep(SECOND / 100).await;
    }
    assert!(mirror.get("c/a").unwrap().is_some());
}

#[tokio::test(start_paused = true)]
async fn a_mirror_does_not_delay_its_nodes_stop_and_wakes_its_reader() {
    let mut nodes = stores().await;
    let mut mirror = loaded(nodes.app(0)).await;
    mirror.changed().await.unwrap();
    timeout(2 * SECOND, nodes.stop(0)).await.unwrap();
    let error = timeout(SECOND, mirror.changed()).await.unwrap().unwrap_err();
    assert!(!error.is_transient() && mirror.get("c/a").is_err(), "{error}");
    // The old mirror holds no file.
    nodes.restart(0).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_mirror_stops_at_a_misspelt_service() {
    let nodes = stores().await;
    let misspelt = nodes.client().kv("vk").unwrap().mirror(Keys::all());
    let error = soon(misspelt.loaded()).await.unwrap_err().to_string();
    assert!(error.contains("`vk`") && error.contains("`kv`"), "{error}");
}

async fn alone(network: &MemoryNetwork, disk: Memory) -> Member {
    let config = Config::new(1).members([(1, "memory:1")]);
    Member::start(config, disk, Arc::new(network.join(1.into()))).await.unwrap()
}

fn connect(network: &MemoryNetwork) -> Kv {
    Kv::connect(Arc::new(network.join(9.into())), "memory:1").unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_mirror_notices_a_restore_that_has_passed_its_revision() {
    let network = MemoryNetwork::new(1.into());
    let old = alone(&network, Memory::new(1)).await;
    let backup = old.node().backup().await.unwrap();
    old.put("c/lost", "").await.unwrap();
    let kv = connect(&network);
    let mut mirror = loaded(&kv).await;
    mirror.changed().await.unwrap();
    old.shutdown().await;
    network.crash(1.into());
    // The mirror is then catching up, not watching.
    sleep(40 * SECOND).await;
    let disk = Memory::new(2);
    backup.restore(disk.clone(), 1).unwrap();
    let restored = alone(&network, disk).await;
    network.cut(1.into(), 9.into());
    for number in 0..5 {
        restored.put(format!("c/{number}"), "").await.unwrap();
    }
    network.heal_all();
    soon(mirror.changed()).await.unwrap();
    assert_eq!(mirror.get("c/lost"), Ok(None));
    until_equal(&mirror, &restored).await;
}

#[tokio::test(start_paused = true)]
async fn a_reader_that_lags_or_selects_misses_no_state_and_blocks_no_call() {
    let network = MemoryNetwork::new(1.into());
    let _member = alone(&network, Memory::new(1)).await;
    let kv = connect(&network);
    let mut mirror = loaded(&kv).await;
    let mut unread = mirror.events();
    for number in 0..200 {
        tokio::select! {
            biased;
            changed = mirror.changed() => changed.unwrap(),
            () = std::future::ready(()) => {}
        }
        kv.put("c/a", number.to_string()).await.unwrap();
    }
    until_equal(&mirror, &kv).await;
    assert!(unread.next().await.unwrap().is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_load_of_many_pages_shows_whole_transactions_while_the_store_compacts() {
    let network = MemoryNetwork::new(1.into());
    let member = alone(&network, Memory::new(1)).await;
    member.set_history_bytes_max(1 << 10).await.unwrap();
    for number in 0..8 {
        member.put(format!("c/m{number}"), vec![0; 100 << 10]).await.unwrap();
    }
    let mirror = connect(&network).mirror(Keys::prefix("c/"));
    for number in 0..100 {
        let value = number.to_string();
        member.txn(Txn::new().then(Op::put("c/a", &value)).then(Op::put("c/z", &value))).await.unwrap();
        member.put("filler", [0; 1000]).await.unwrap();
        match mirror.entries() {
            Ok(entries) => assert!(entries.len() == 8 || entries[0].value == entries[9].value),
            Err(error) => assert!(error.is_transient(), "{error}"),
        }
    }
    soon(mirror.loaded()).await.unwrap();
    until_equal(&mirror, &member).await;
}

const SECOND: Duration = Duration::from_secs(1);
