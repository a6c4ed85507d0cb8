//! Ranges that get no commands for a while.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime};

use quorate_sharded::{Config, Context, Shard};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::cluster::ShardedCluster;

/// When each session expires.
#[derive(Default, Serialize, Deserialize)]
struct Sessions(BTreeMap<Vec<u8>, SystemTime>);

impl Shard for Sessions {
    type Command = ();
    /// The time of the login.
    type Response = SystemTime;
    type Query = ();
    /// Whether the session is valid, and the time.
    type Answer = (bool, SystemTime);

    fn apply(&mut self, key: &[u8], (): (), context: &Context<'_>) -> SystemTime {
        self.0.insert(key.to_vec(), context.time() + MINUTE);
        context.time()
    }

    fn query(&self, key: &[u8], (): (), context: &Context<'_>) -> Self::Answer {
        (self.0.get(key).is_some_and(|expiry| context.time() < *expiry), context.time())
    }

    fn split(&mut self, at: &[u8]) -> Self {
        Self(self.0.split_off(at))
    }

    fn merge(&mut self, right: Self) {
        self.0.extend(right.0);
    }

    fn sizes(&self) -> impl Iterator<Item = (impl AsRef<[u8]>, u64)> {
        self.0.keys().map(|key| (key, 400))
    }
}

#[tokio::test(start_paused = true)]
async fn a_session_expires_in_an_idle_range_and_stays_expired_after_a_split() {
    let single: fn(&mut Config) = |config| config.replicas = 1;
    let mut cluster = ShardedCluster::stopped(1, single);
    let (server, _) = cluster.start_as::<Sessions>(1, single).await;
    server.ready().await.unwrap();
    let client = server.client();
    let login = client.propose("b", ()).await.unwrap();
    assert!(client.query("b", ()).await.unwrap().0);

    sleep(10 * MINUTE).await;
    let (is_valid, seen) = client.query("b", ()).await.unwrap();
    assert!(!is_valid);
    assert_eq!(seen.duration_since(login).unwrap().as_secs(), 600);

    assert!(client.propose("a", ()).await.unwrap() >= seen);
    cluster.until(|status| status.ranges.len() == 2).await;
    let (is_valid, later) = client.query("b", ()).await.unwrap();
    assert!(!is_valid && later >= seen);

    // The new range's clock goes on from the server's.
    client.propose("b", ()).await.unwrap();
    sleep(2 * MINUTE).await;
    assert!(!client.query("b", ()).await.unwrap().0);
}

const MINUTE: Duration = Duration::from_secs(60);
