//! A `Shard` whose methods are wrong or panic.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::sync::Arc;

use quorate_sharded::handle::Outcome;
use quorate_sharded::{Client, Config, Context, Error, Event, Handle, Server, Shard};
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

use crate::cluster::{ShardedCluster, until_event};
use crate::store::{Command, config, ms};

/// Keys of 100 bytes each.
#[derive(Default, Serialize, Deserialize)]
struct Faulty(BTreeMap<Vec<u8>, ()>);

thread_local! {
    /// An index into [`MISTAKES`]. A type for each would take long to compile.
    static MISTAKE: Cell<usize> = const { Cell::new(usize::MAX) };
}

const MISTAKES: [&str; 9] = [
    "kept the key",
    "lost the key",
    "lost the key",
    "`split` panicked",
    "`merge` panicked",
    "`sizes` panicked",
    "`bytes` panicked",
    "lost the key",
    "lost the key",
];

/// No mistake: a split drops dead entries, and `sizes` lists an overhead.
const PURGES: usize = 9;
/// `required_version` and the colocation rule panic.
const RULES: usize = 10;

impl Shard for Faulty {
    type Command = ();
    type Response = ();
    type Query = bool;
    type Answer = bool;

    fn apply(&mut self, key: &[u8], (): (), _: &Context<'_>) {
        self.0.insert(key.to_vec(), ());
    }

    fn required_version((): &()) -> u32 {
        assert_ne!(MISTAKE.get(), RULES);
        0
    }

    fn query(&self, key: &[u8], panics: bool, _: &Context<'_>) -> bool {
        assert!(!panics, "as requested");
        self.0.contains_key(key)
    }

    fn split(&mut self, at: &[u8]) -> Self {
        assert_ne!(MISTAKE.get(), 3);
        let mut right = self.0.split_off(at);
        match MISTAKE.get() {
            0 => self.0.extend(right.remove_entry(at)),
            1 => drop(right.remove(at)),
            7 => self.0.clear(),
            PURGES => right.retain(|key, ()| key[0] % 2 == 0),
            _ => {}
        }
        Self(right)
    }

    fn merge(&mut self, right: Self) {
        assert_ne!(MISTAKE.get(), 4);
        self.0.retain(|_, ()| MISTAKE.get() != 8);
        self.0.extend(right.0.into_iter().skip(usize::from(MISTAKE.get() == 2)));
    }

    fn sizes(&self) -> impl Iterator<Item = (impl AsRef<[u8]>, u64)> {
        assert_ne!(MISTAKE.get(), 5);
        self.0.keys().map(|key| (&key[..], 100)).chain((MISTAKE.get() == PURGES).then_some((&[][..], 1)))
    }

    fn bytes(&self) -> u64 {
        assert_ne!(MISTAKE.get(), 6);
        100 * self.0.len() as u64
    }
}

async fn with_ten_keys(cluster: &mut ShardedCluster) -> (Server<Faulty>, Client<Faulty>) {
    let server = cluster.start_as(1, |it| (it.replicas, it.raft.seed) = (1, config(1, 1).raft.seed)).await.0;
    let client = Client::connect(Arc::new(cluster.network.join(101.into())), "memory:1").unwrap();
    for key in 0..10 {
        client.propose([key], ()).await.unwrap();
    }
    (server, client)
}

async fn is_refused(mistake: usize) {
    MISTAKE.set(mistake);
    let (server, client) = with_ten_keys(&mut ShardedCluster::new(0, |_| {}).await).await;
    let mut events = server.events();
    until_event(
        &mut events,
        |it| matches!(it, Event::SplitRefused { cause, .. } if cause.contains(MISTAKES[mistake])),
    )
    .await;
    sleep(ms(3000)).await;
    assert!(
        matches!(client.query([0], true).await, Err(Error::Rejected(cause)) if cause.contains("as requested"))
    );
    for key in 0..10 {
        assert_eq!(client.query([key], false).await, Ok(true));
    }
    assert_eq!((server.status().ranges.len(), server.health()), (1, Ok(())));
}

#[tokio::test(start_paused = true)]
async fn a_split_that_would_lose_a_key_or_panic_is_refused() {
    for mistake in 0..MISTAKES.len() {
        is_refused(mistake).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_split_may_purge_dead_entries() {
    MISTAKE.set(PURGES);
    let (server, _) = with_ten_keys(&mut ShardedCluster::new(0, |_| {}).await).await;
    sleep(ms(3000)).await;
    assert!(server.status().ranges.len() > 1);
}

#[tokio::test(start_paused = true)]
async fn a_panic_in_required_version_or_in_the_colocation_rule_stops_no_server() {
    let mut cluster = ShardedCluster::new(0, |_| {}).await;
    let adjust = |it: &mut Config| {
        (it.replicas, it.raft.seed) = (1, config(1, 1).raft.seed);
        it.colocation = Some(|key| if MISTAKE.get() == RULES { panic!("as requested") } else { key });
    };
    let server: Server<Faulty> = cluster.start_as(1, adjust).await.0;
    let client = Client::<Faulty>::connect(Arc::new(cluster.network.join(101.into())), "memory:1").unwrap();
    client.propose([0], ()).await.unwrap();
    // The client has passed its own call of the method when the mistake begins.
    let begin = async { MISTAKE.set(RULES) };
    assert!(tokio::join!(biased; client.propose([1], ()), begin).0.is_err());
    assert_eq!((client.query([0], false).await, client.query([1], false).await), (Ok(true), Ok(false)));
    assert_eq!(server.health(), Ok(()));
}

#[tokio::test(start_paused = true)]
async fn a_later_program_whose_merge_loses_keys_merges_nothing() {
    let mut cluster = ShardedCluster::new(0, |_| {}).await;
    let (server, _) = with_ten_keys(&mut cluster).await;
    sleep(ms(3000)).await;
    server.shutdown().await;
    cluster.network.crash(1.into());
    MISTAKE.set(2);
    let (server, _) = cluster
        .start_as::<Faulty>(1, |it| {
            (it.replicas, it.raft.seed) = (1, config(1, 1).raft.seed);
            (it.hot_spots.split_bytes, it.hot_spots.merge_bytes) = (10_000, 1000);
        })
        .await;
    sleep(ms(10_000)).await;
    assert_eq!(server.status().ranges.len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_panic_in_apply_stops_only_its_range_also_after_restarts() {
    let mut cluster = ShardedCluster::new(3, |_| {}).await;
    cluster.split(3).await;
    let leader = cluster.until(|status| status.ranges[1].leader.is_some()).await.ranges[1].leader.unwrap();
    let mut events = cluster.servers[&leader.get()].events();
    assert_eq!(cluster.client.propose("01", Command::Panic).await.unwrap_err().outcome(), Outcome::Unknown);
    until_event(
        &mut events,
        |it| matches!(it, Event::ReplicaFailed { cause, .. } if cause.contains("as requested")),
    )
    .await;
    for node in 1..=3 {
        cluster
            .until(|status| status.ranges.iter().map(|range| range.has_majority).eq([true, false, true]))
            .await;
        for key in ["00", "02"] {
            assert_eq!(cluster.client.propose(key, Command::Append(1)).await, Ok(node as usize));
        }
        cluster.kill(node).await;
        cluster.start(node).await;
        cluster.servers[&node].ready().await.unwrap();
        sleep(ms(3000)).await;
    }
    assert!(cluster.servers.values().all(|server| server.health().is_ok()));
}
