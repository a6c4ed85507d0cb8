//! Sets, maps, counters and values with a time to live work during an upgrade and its rollback.

use std::sync::Arc;
use std::time::Duration;

use quorate_clocks::TimeSource;
use quorate_core::Time;
use quorate_transport::MemoryNetwork;
use tempfile::TempDir;
use tokio::time::Instant;

use crate::styles::leaderless;

struct Hosts {
    network: MemoryNetwork,
    directory: TempDir,
    wall: Wall,
}

/// A wall clock that follows Tokio's paused clock. A restarted node writes only once its wall clock has
/// passed the timestamps that it had reserved.
#[derive(Clone, Copy, Debug)]
struct Wall {
    started: Instant,
}

impl TimeSource for Wall {
    fn now(&self) -> Time {
        Time::from_millis(1_750_000_000_000) + self.started.elapsed()
    }
}

/// Defines the same steps for one version of the crate.
macro_rules! version {
    ($module:ident, $version:ident) => {
        mod $module {
            use $version::{Keyspace, KeyspaceId, Redb, Store};

            use super::*;

            pub(super) async fn start(hosts: &Hosts, node: u64, is_first: bool) -> Store {
                let mut config = leaderless::$module::config(node, is_first)
                    .keyspace("carts".into(), Keyspace::SET)
                    .keyspace("profiles".into(), Keyspace::MAP)
                    .keyspace("views".into(), Keyspace::COUNTER);
                // The default, because a restarted node can wait this long before it writes.
                config.drift_max = Duration::from_millis(500);
                let transport = Arc::new(hosts.network.join(node.into()));
                let storage = Redb::open(hosts.directory.path().join(node.to_string())).unwrap();
                Store::builder(transport, storage, config).wall(hosts.wall).start().await.unwrap()
            }

            /// Checks what all earlier steps have written, then adds this step's.
            pub(super) async fn step(store: &Store, step: u8) {
                let carts = store.set("carts").unwrap();
                let profiles = store.map("profiles").unwrap();
                let views = store.counter("views").unwrap();
                let sessions = store.last_writer(KeyspaceId::new(1)).unwrap();
                let cart = carts.get("ada").await.unwrap();
                let profile = profiles.get("ada").await.unwrap();
                assert_eq!(views.get("ada").await.unwrap(), i64::from(step));
                for earlier in (0..step).map(|step| bytes::Bytes::from(vec![step])) {
                    assert!(cart.contains(&earlier), "step {step}");
                    assert_eq!(profile.get(&earlier), Some(&earlier), "step {step}");
                    assert_eq!(sessions.get(earlier.clone()).await.unwrap(), Some(earlier), "step {step}");
                }
                carts.add("ada", vec![step]).await.unwrap();
                profiles.insert("ada", vec![step], vec![step]).await.unwrap();
                views.increment("ada", 1).await.unwrap();
                sessions.put_with_ttl(vec![step], vec![step], Duration::from_secs(3600)).await.unwrap();
            }
        }
    };
}

version!(old, released);
version!(new, current);

#[tokio::test(start_paused = true)]
async fn both_versions_read_and_update_each_data_type_through_an_upgrade_and_a_rollback() {
    let hosts = Hosts {
        network: MemoryNetwork::new(1.into()),
        directory: tempfile::tempdir().unwrap(),
        wall: Wall { started: Instant::now() },
    };
    let mut olds = Vec::new();
    for node in 1..=4 {
        olds.push(old::start(&hosts, node, true).await);
    }
    for store in &olds {
        store.filled().await.unwrap();
    }
    let mut news = Vec::new();
    let mut steps = 0..;
    for node in (1..=4).rev() {
        old::step(&olds[0], steps.next().unwrap()).await;
        olds.pop().unwrap().shutdown().await;
        let store = new::start(&hosts, node, false).await;
        store.filled().await.unwrap();
        new::step(&store, steps.next().unwrap()).await;
        news.push(store);
    }
    news.pop().unwrap().shutdown().await;
    let rolled_back = old::start(&hosts, 1, false).await;
    rolled_back.filled().await.unwrap();
    old::step(&rolled_back, steps.next().unwrap()).await;
    new::step(&news[0], steps.next().unwrap()).await;
}
