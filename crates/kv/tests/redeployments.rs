//! Clients whose cluster is redeployed on empty disks.

use std::sync::Arc;

use quorate_kv::error::ClientError;
use quorate_kv::handle::Stop;
use quorate_kv::lock::job::Job;
use quorate_kv::raft::client::{Client, ClientConfig, Servers};
use quorate_kv::raft::storage::Memory;
use quorate_kv::sharded::{self, Server, ShardedKv};
use quorate_kv::{Config, Error, Handle, Kv, Log, Member, Seed};
use quorate_transport::MemoryNetwork;
use quorate_wal::SimulatedDisk;
use tokio::time::{sleep, timeout};

use crate::cluster::{KvCluster, SECOND};

#[track_caller]
fn assert_final(error: &Error) {
    assert!(!error.is_transient() && error.to_string().contains("create a new client"), "{error}");
}

async fn redeploy(cluster: &mut KvCluster) {
    (1..=3).for_each(|id| cluster.crash(id));
    cluster.disks.clear();
    for id in 1..=3 {
        cluster.start(id).await;
    }
}

fn listed_client(cluster: &KvCluster, id: u64) -> Kv {
    let list = (1..=3_u64).map(|id| (id, format!("memory:{id}")));
    let servers = Servers::from_list(Arc::new(cluster.network.join(id.into())), list).unwrap();
    Kv::from(Client::with_config(servers, ClientConfig::default()).unwrap())
}

#[tokio::test(start_paused = true)]
async fn locks_watches_and_jobs_end_with_a_final_error() {
    for is_listed in [false, true] {
        let mut cluster = KvCluster::formed().await;
        let kv = if is_listed { listed_client(&cluster, 100) } else { cluster.client(100) };
        let mut watch = kv.watch("key").await.unwrap();
        let runner = Job::singleton("job", |_| std::future::pending()).start(&kv).unwrap();
        sleep(SECOND).await;
        redeploy(&mut cluster).await;

        let watching = async {
            loop {
                match watch.next().await {
                    Err(error) if error.is_transient() => {}
                    result => return result.unwrap_err(),
                }
            }
        };
        let all = async { tokio::join!(kv.lock("lock", 5 * SECOND), watching, runner.stopped()) };
        let (locked, watched, stop) = timeout(120 * SECOND, all).await.unwrap();
        assert_final(&locked.unwrap_err());
        assert_final(&watched);
        assert!(matches!(stop, Stop::Failed(_)), "{stop:?}");
        cluster.client(101).lock("lock", 5 * SECOND).await.unwrap().release().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn another_cluster_at_one_of_three_addresses_leaves_an_outage_transient() {
    let mut cluster = KvCluster::formed().await;
    let kv = cluster.client(100);
    kv.put("key", "value").await.unwrap();
    (1..=3).for_each(|id| cluster.crash(id));
    let transport = Arc::new(cluster.network.join(1.into()));
    let other = Member::start(Config::new(1).bootstrap([1]), Memory::new(77), transport).await.unwrap();
    let error = kv.get("key").await.unwrap_err();
    assert!(matches!(error, Error::Client(ClientError::Unavailable(_))), "{error}");

    other.shutdown().await;
    cluster.outage(SECOND).await;
    assert_eq!(kv.get("key").await.unwrap().unwrap().value, "value");
}

#[tokio::test(start_paused = true)]
async fn a_sharded_store_gives_a_final_error() {
    let network = MemoryNetwork::new(1.into());
    let deploy = async |seed: u64| {
        let mut servers = Vec::new();
        for id in 1..=3 {
            network.crash(id.into());
        }
        for id in 1..=3 {
            let mut config = sharded::Config::new(id, Seed::new("memory:1, memory:2, memory:3", 3));
            config.simulation_seed = Some(seed + id);
            let log = Log::with_disk(SimulatedDisk::new(seed + id), quorate_wal::Config::default()).unwrap();
            servers.push(Server::start(config, log, Arc::new(network.join(id.into()))).await.unwrap());
        }
        servers
    };
    let old = deploy(10).await;
    let kv = ShardedKv::connect(Arc::new(network.join(9.into())), "memory:1, memory:2, memory:3").unwrap();
    kv.put("key", "value").await.unwrap();
    drop(old);
    let _new = deploy(20).await;
    assert_final(&kv.get("key").await.unwrap_err());
}
