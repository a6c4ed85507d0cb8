//! What one more node costs a durable leaderless store. The cluster grows from five nodes to ten, and each
//! step is a turn.
//!
//! A turn lasts until the former replicas have deleted their copies. It counts all messages of all nodes, and
//! its minimum is the keys and values that the new node holds. All records are recent, so each is also handed
//! over.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use quorate_benches::{measure, median, setting};
use quorate_core::{ClusterId, NodeId};
use quorate_quorum::Store;
use quorate_quorum::config::{Config, Start};
use quorate_quorum::keyspace::Keyspace;
use quorate_quorum::level::Level;
use quorate_quorum::view::{Member, Strategy, View, ZonedRendezvous};
use quorate_storage::{Key, KeyspaceId, Redb};
use quorate_test_support::transport::{Forward, Wrapper};
use quorate_transport::{MemoryNetwork, Transport};
use tokio::runtime::Runtime;
use tokio::time::Instant;

const USERS: KeyspaceId = KeyspaceId::new(1);
const VALUE: &[u8] = &[7; 256];
const FIRST_NODES: u64 = 5;
const LAST_NODES: u64 = 10;

pub(crate) fn rows(runtime: &Runtime) {
    let small = setting("QUORATE_KEYS", 100_000);
    let [fast, slow] = [small, 10 * small].map(|keys| {
        let (excess, seconds): (Vec<f64>, Vec<f64>) = runtime.block_on(grow(keys)).into_iter().unzip();
        measure(&format!("replication/growth/keys={keys}/sent"), median(excess), "times_minimum");
        measure(&format!("replication/growth/keys={keys}/time"), median(seconds.clone()), "s");
        seconds
    });
    let ratios = slow.iter().zip(fast).map(|(slow, fast)| slow / fast);
    measure("replication/growth/time-for-ten-times-the-keys", median(ratios), "times");
}

/// For each new node: the bytes sent over the minimum, and the seconds.
async fn grow(keys: usize) -> Vec<(f64, f64)> {
    let directory = tempfile::tempdir().expect("a temporary directory");
    let (network, sent) = (MemoryNetwork::new(ClusterId::new(1)), Arc::new(AtomicUsize::new(0)));
    let link = |node| counted(&network, node, &sent);
    let (view, mut stores) = (View::new(3, (1..=FIRST_NODES).map(Member::from)), Vec::new());
    for node in 1..=FIRST_NODES {
        stores.push(start(link(node), directory.path(), view.clone(), Start::Found).await);
    }
    for store in &stores {
        store.filled().await.expect("the initial members confirm each other");
    }
    let users = stores[0]
        .last_writer(USERS)
        .expect("it is configured")
        .at(Level::ALL)
        .within(Duration::from_secs(30));
    let write = async |at| users.put(key(at), VALUE).await.expect("all nodes are up");
    stream::iter(0..keys).for_each_concurrent(1024, write).await;

    let mut turns = Vec::new();
    for node in FIRST_NODES + 1..=LAST_NODES {
        stores.push(start(link(node), directory.path(), stores[0].view(), Start::Join).await);
        let (began, before) = (Instant::now(), sent.load(Ordering::Relaxed));
        let view = stores[0].add_node(node).await.expect("all nodes are up").view;
        while stores.iter().any(|store| store.view() != view || store.progress().is_cleaning) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        let (seconds, bytes) = (began.elapsed().as_secs_f64(), sent.load(Ordering::Relaxed) - before);
        let moved = (0..keys).map(key).filter(|key| is_replica(&view, node, key));
        turns.push((bytes as f64 / moved.map(|key| key.len() + VALUE.len()).sum::<usize>() as f64, seconds));
    }
    for store in stores {
        store.shutdown().await;
    }
    turns
}

async fn start(link: Wrapper, directory: &Path, view: View, start: Start) -> Store {
    let node = link.local().node;
    let config = Config { start, ..Config::new(node, view) }.keyspace(USERS, Keyspace::LAST_WRITER);
    let storage = Redb::open(directory.join(format!("{node}.redb"))).expect("a new file");
    Store::start(Arc::new(link), storage, config).await.expect("the configuration is right")
}

fn key(at: usize) -> Bytes {
    format!("key-{at:08}").into()
}

fn is_replica(view: &View, node: u64, key: &Bytes) -> bool {
    let mut replicas = Vec::new();
    ZonedRendezvous.place(&Key::new(USERS, key.clone()), &view.members, view.replicas.into(), &mut replicas);
    replicas.contains(&NodeId::new(node))
}

/// Counts the bytes of one-way messages. Calls only carry the stop checks.
fn counted(network: &MemoryNetwork, node: u64, sent: &Arc<AtomicUsize>) -> Wrapper {
    let sent = Arc::clone(sent);
    Wrapper::new(network.join(NodeId::new(node)), Forward::All).on_send(move |message| {
        sent.fetch_add(message.body.len(), Ordering::Relaxed);
    })
}
