//! A sharded service of a release beside the current one. Both run on the current Raft.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use quorate_transport::MemoryNetwork;
use quorate_transport::faulty::{Faults, Faulty};
use quorate_wal::SimulatedDisk;
use sharded::{Client, Context, Handle, Log, Seed, Shard, raft};
use tokio::time::{sleep, timeout};

/// Each key's size, and how often it was set.
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Sizes(BTreeMap<Vec<u8>, (u64, u64)>);

macro_rules! release {
    ($release:ident, $start:ident $(, $merge_after:ident)?) => {
        impl $release::Shard for Sizes {
            type Command = u64;
            type Response = u64;
            type Query = ();
            type Answer = ();

            fn apply(&mut self, key: &[u8], bytes: u64, _: &$release::Context<'_>) -> u64 {
                let entry = self.0.entry(key.to_vec()).or_default();
                *entry = (bytes, entry.1 + 1);
                entry.1
            }

            fn query(&self, _: &[u8], (): (), _: &$release::Context<'_>) {}

            fn split(&mut self, at: &[u8]) -> Self {
                Self(self.0.split_off(at))
            }

            fn merge(&mut self, right: Self) {
                self.0.extend(right.0);
            }

            fn sizes(&self) -> impl Iterator<Item = (impl AsRef<[u8]>, u64)> {
                self.0.iter().map(|(key, (bytes, _))| (key, *bytes))
            }
        }

        async fn $start<S: $release::Shard>(cluster: &Cluster, id: u64) -> $release::Server<S> {
            let mut config = $release::Config::new(id, Seed::new("memory:1,memory:2,memory:3", 3));
            (config.simulation_seed, config.remote_admin) = (Some(cluster.starts), true);
            config.dead_after = Duration::from_secs(30);
            (cluster.adjust)(&mut config.raft);
            let limits = &mut config.hot_spots;
            (limits.split_bytes, limits.merge_bytes) = (600, 150);
            (limits.sustain, limits.cooldown) = (Duration::from_secs(1), Duration::from_secs(1));
            // The releases lack this setting, and merge after `sustain`.
            $(limits.$merge_after = Some(limits.sustain);)?
            let (transport, mut faults) =
                (Faulty::new(Arc::new(cluster.network.join(id.into())), id), Faults::default());
            faults.delay = Duration::from_millis(5);
            transport.set(faults);
            let transport = Arc::new(transport);
            $release::Server::start(config, cluster.logs[&id].group(0), transport).await.unwrap()
        }
    };
}

release!(sharded, start_current, merge_after);
release!(released, start_released);

/// The next version of the program. Its migration adds 100 to each count.
#[derive(Default, serde::Serialize, serde::Deserialize)]
struct Migrated(Sizes);

impl Shard for Migrated {
    type Command = u64;
    type Response = u64;
    type Query = ();
    type Answer = ();

    const APPLICATION_VERSION: u32 = 1;

    fn migrate(&mut self, _: RangeInclusive<u32>, _: &Context<'_>) {
        self.0.0.values_mut().for_each(|(_, count)| *count += 100);
    }

    fn apply(&mut self, key: &[u8], bytes: u64, context: &Context<'_>) -> u64 {
        Shard::apply(&mut self.0, key, bytes, context)
    }

    fn query(&self, _: &[u8], (): (), _: &Context<'_>) {}

    fn split(&mut self, at: &[u8]) -> Self {
        Self(Shard::split(&mut self.0, at))
    }

    fn merge(&mut self, right: Self) {
        Shard::merge(&mut self.0, right.0);
    }

    fn sizes(&self) -> impl Iterator<Item = (impl AsRef<[u8]>, u64)> {
        Shard::sizes(&self.0)
    }
}

struct Cluster {
    adjust: fn(&mut raft::Config),
    network: MemoryNetwork,
    logs: BTreeMap<u64, Log<SimulatedDisk>>,
    current: BTreeMap<u64, sharded::Server<Sizes>>,
    released: BTreeMap<u64, released::Server<Sizes>>,
    starts: u64,
}

impl Cluster {
    /// Starts this many nodes of the release.
    async fn released(size: u64, adjust: fn(&mut raft::Config)) -> Self {
        let config = quorate_wal::Config::with_segment_bytes(1 << 20);
        let logs = (1..=size)
            .map(|id| (id, Log::with_disk(SimulatedDisk::new(id), config.clone()).unwrap()))
            .collect();
        let (current, released) = Default::default();
        let mut cluster =
            Self { adjust, network: MemoryNetwork::new(1.into()), logs, current, released, starts: 0 };
        for id in 1..=size {
            cluster.restart(id, false).await;
        }
        cluster
    }

    async fn restart(&mut self, id: u64, is_current: bool) {
        if let Some(server) = self.current.remove(&id) {
            server.shutdown().await;
        } else if let Some(server) = self.released.remove(&id) {
            server.shutdown().await;
        }
        self.network.crash(id.into());
        self.starts += 1;
        if is_current {
            self.current.insert(id, start_current(self, id).await);
        } else {
            self.released.insert(id, start_released(self, id).await);
        }
    }

    fn is_healthy(&self) -> bool {
        self.current.values().all(|it| it.health().is_ok())
            && self.released.values().all(|it| it.health().is_ok())
    }
}

#[tokio::test(start_paused = true)]
async fn ranges_split_merge_and_move_through_an_upgrade_and_a_rollback() {
    let mut cluster = Cluster::released(4, |_| {}).await;
    let client = Client::<Sizes>::connect(Arc::new(cluster.network.join(100.into())), "memory:1").unwrap();
    let old_client =
        released::Client::<Sizes>::connect(Arc::new(cluster.network.join(101.into())), "memory:1").unwrap();
    let (directory, mut writes) = (tempfile::tempdir().unwrap(), 0);
    let restarts =
        [(1, true), (2, true), (3, true), (1, false), (2, false), (1, true), (2, true), (4, true), (3, true)];
    for (id, is_current) in restarts {
        for (bytes, ranges) in [(400, 6), (1, 1)] {
            writes += 1;
            for key in 0..6 {
                let count = match key % 2 {
                    0 => client.propose([key], bytes).await.unwrap(),
                    _ => old_client.propose([key], bytes).await.unwrap(),
                };
                assert_eq!(count, writes);
            }
            if ranges > 1 {
                sleep(Duration::from_secs(2)).await;
                cluster.restart(id, is_current).await;
            }
            let settled = async {
                while !(cluster.is_healthy()
                    && client.status().await.is_ok_and(|it| it.is_idle && it.ranges.len() == ranges))
                {
                    sleep(Duration::from_millis(500)).await;
                }
            };
            timeout(Duration::from_secs(300), settled).await.unwrap();
        }
        // Release 0.1.2 could not apply a restore. Once it is gone, the cluster is refused for its data
        // instead.
        let path = directory.path().join(writes.to_string());
        if cluster.released.len() < 2 {
            let local = cluster.current[&2].client();
            local.backup_to(&path).await.unwrap();
            let error = local.restore_from(&path).await.unwrap_err().to_string();
            let has_older_node = !crate::HAS_VERSION_1 && !cluster.released.is_empty();
            assert_eq!(error.contains("release 0.1.2"), has_older_node, "{error}");
        }
    }
}

/// All nodes stop at once, at each stage of the split in turn.
#[tokio::test(start_paused = true)]
async fn a_split_that_the_release_began_is_finished_and_migrated() {
    interrupt_splits(|_| {}).await;
    interrupt_splits(|config| config.snapshot_after_entries = Some(1)).await;
}

async fn interrupt_splits(adjust: fn(&mut raft::Config)) {
    let mut interrupted = 0;
    for wait in (0..).step_by(25) {
        let mut cluster = Cluster::released(3, adjust).await;
        let client =
            Client::<Sizes>::connect(Arc::new(cluster.network.join(100.into())), "memory:1").unwrap();
        for key in 0..2 {
            client.propose([key], 400).await.unwrap();
        }
        let mut statuses = cluster.released[&1].watch();
        while statuses.next().await.unwrap().steps.is_empty() {}
        sleep(Duration::from_millis(wait)).await;
        if cluster.released[&1].status().ranges.len() == 2 {
            break;
        }
        (1..=3).for_each(|id| cluster.network.crash(id.into()));
        for server in std::mem::take(&mut cluster.released).into_values() {
            server.shutdown().await;
        }
        let mut servers = Vec::new();
        for id in 1..=3 {
            cluster.starts += 1;
            servers.push(start_current::<Migrated>(&cluster, id).await);
        }
        let mut statuses = servers[0].watch();
        timeout(Duration::from_secs(60), async { while statuses.next().await.unwrap().ranges.len() < 2 {} })
            .await
            .unwrap();
        sleep(Duration::from_secs(4)).await;
        for key in 0..2 {
            assert_eq!(client.propose([key], 400).await.unwrap(), 102, "after {wait} ms");
        }
        interrupted += 1;
    }
    assert!(interrupted >= 4, "{interrupted}");
}

#[tokio::test(start_paused = true)]
async fn a_range_is_recovered_after_an_upgrade_whose_version_was_not_committed() {
    let mut cluster = Cluster::released(5, |_| {}).await;
    sleep(Duration::from_secs(20)).await;
    cluster.adjust = |config| config.manual_version_commit = true;
    for id in 1..=5 {
        cluster.restart(id, true).await;
        sleep(Duration::from_secs(5)).await;
    }
    let range = cluster.current[&1].status().ranges.remove(0).partition;
    let client = cluster.current[&range.replicas()[2].get()].client();
    client.propose([0], 1).await.unwrap();
    sleep(Duration::from_secs(5)).await;
    for node in &range.replicas()[..2] {
        cluster.network.crash(*node);
    }
    sleep(Duration::from_secs(40)).await;
    if !crate::HAS_VERSION_1 {
        assert!(client.recover_range(range.id()).await.unwrap_err().to_string().contains("`commit_version`"));
        assert!(client.commit_version(0).await.unwrap_err().to_string().contains("no majority"));
    }
    client.recover_range(range.id()).await.unwrap();
    assert_eq!(client.propose([0], 1).await, Ok(2));
}
