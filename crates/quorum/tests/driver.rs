//! Stores over a network in memory, on tokio's paused clock.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{ClusterId, NodeId, Outcome, StoreId};
use quorate_quorum::config::Start;
use quorate_quorum::error::{Error, KeyspaceError, Refusal, StartError, StopReason, StoreError};
use quorate_quorum::keyspace::{Context, Manner};
use quorate_quorum::view::Member;
use quorate_quorum::{Config, Keyspace, Level, Store, View};
use quorate_storage::{Key, KeyspaceId, MemoryStorage, SimulatedStorage, Storage};
use quorate_transport::memory::MemoryTransport;
use quorate_transport::{MemoryNetwork, Transport};

const CARTS: KeyspaceId = KeyspaceId::new(1);
const NAMES: KeyspaceId = KeyspaceId::new(2);
const FLAGS: KeyspaceId = KeyspaceId::new(3);
const LOCKS: KeyspaceId = KeyspaceId::new(4);

struct StoreCluster {
    network: MemoryNetwork,
    transports: Vec<Arc<MemoryTransport>>,
    stores: Vec<Store>,
}

impl StoreCluster {
    async fn of(count: u64) -> Self {
        let network = MemoryNetwork::new(ClusterId::new(1));
        let mut cluster = Self { network, transports: Vec::new(), stores: Vec::new() };
        for node in 1..=count {
            let transport = Arc::new(cluster.network.join(NodeId::new(node)));
            let storage = MemoryStorage::new(StoreId::new(100 + u128::from(node)));
            let store =
                Store::start(transport.clone(), storage, config(node, count)).await.expect("it starts");
            cluster.transports.push(transport);
            cluster.stores.push(store);
        }
        for store in &cluster.stores {
            store.filled().await.expect("the founders confirm each other");
        }
        cluster
    }

    fn store(&self, node: u64) -> &Store {
        &self.stores[node as usize - 1]
    }
}

fn config(node: u64, count: u64) -> Config {
    let members = (1..=count).map(|node| Member::new(NodeId::new(node)));
    let mut config = Config::new(NodeId::new(node), View::new(3, members))
        .keyspace(CARTS, Keyspace::CAUSAL)
        .keyspace(NAMES, Keyspace::LAST_WRITER)
        .keyspace(FLAGS, Keyspace::REGISTER)
        .keyspace(LOCKS, Keyspace::CONSENSUS);
    config.start = Start::Found;
    config
}

fn text(value: &'static str) -> Option<Bytes> {
    Some(Bytes::from_static(value.as_bytes()))
}

#[tokio::test(start_paused = true)]
async fn a_bootstrap_with_a_missing_member_backs_off_and_replies_in_time() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let transports = [1, 2].map(|node| Arc::new(network.join(NodeId::new(node))));
    let mut stores = Vec::new();
    for (node, transport) in (1..).zip(&transports) {
        let storage = MemoryStorage::new(StoreId::new(100 + u128::from(node)));
        stores.push(Store::start(transport.clone(), storage, config(node, 3)).await.unwrap());
    }
    let names = stores[0].last_writer(NAMES).unwrap().within(Duration::from_secs(1));
    let start = tokio::time::Instant::now();
    let done = names.put("key", "value").await;
    assert!(start.elapsed() <= Duration::from_millis(1_100), "{done:?} after {:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_cluster_that_was_not_bootstrapped_reports_it() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let mut stores = Vec::new();
    for node in 1..=3 {
        let config = Config { start: Start::Join, ..config(node, 3) };
        let transport = Arc::new(network.join(NodeId::new(node)));
        stores.push(Store::start(transport, MemoryStorage::random().unwrap(), config).await.unwrap());
    }
    let expected = StoreError::Failed(Error::Refused(Refusal::Filling));
    let (carts, names) = (stores[0].causal(CARTS).unwrap(), stores[0].last_writer(NAMES).unwrap());
    assert_eq!(carts.get("alice").await.unwrap_err(), expected);
    assert_eq!(carts.put("alice", "a book", &Context::default()).await.unwrap_err(), expected);
    assert_eq!(names.get("key").await.unwrap_err(), expected);
    assert_eq!(stores[0].register(FLAGS).unwrap().read("flag").await.unwrap_err(), expected);
    assert_eq!(stores[0].consensus(LOCKS).unwrap().get("lock").await.unwrap_err(), expected);
    assert!(expected.to_string().contains("Start::Found"), "{expected}");
}

#[tokio::test(start_paused = true)]
async fn a_write_on_one_node_is_read_on_another() {
    let cluster = StoreCluster::of(3).await;
    let names = |node| cluster.store(node).last_writer(NAMES).unwrap();
    names(1).put("alice", "Alice").await.unwrap();
    assert_eq!(names(2).get("alice").await, Ok(text("Alice")));
    names(3).delete("alice").await.unwrap();
    assert_eq!(names(1).get("alice").await, Ok(None));
}

#[tokio::test(start_paused = true)]
async fn concurrent_carts_are_kept_as_siblings_and_joined_by_the_next_write() {
    let cluster = StoreCluster::of(3).await;
    let carts = |node| cluster.store(node).causal(CARTS).unwrap();
    carts(1).put("alice", "book", &Context::default()).await.unwrap();
    carts(2).put("alice", "pen", &Context::default()).await.unwrap();
    let read = carts(3).get("alice").await.unwrap();
    let mut values = read.values.clone();
    values.sort();
    assert_eq!(values, ["book", "pen"]);
    assert_eq!(read.clone().single().unwrap_err().siblings.len(), 2);
    carts(3).put("alice", "book and pen", &read.context).await.unwrap();
    assert_eq!(carts(1).get("alice").await.unwrap().single().unwrap(), text("book and pen"));
}

#[tokio::test(start_paused = true)]
async fn registers_and_locks_are_linearizable() {
    let cluster = StoreCluster::of(3).await;
    let (flags, locks) =
        (cluster.store(1).register(FLAGS).unwrap(), cluster.store(2).consensus(LOCKS).unwrap());
    flags.write("dark-mode", "on").await.unwrap();
    assert_eq!(cluster.store(3).register(FLAGS).unwrap().read("dark-mode").await, Ok(text("on")));
    let taken = locks.compare_and_set("leader", None, text("two")).await.unwrap();
    assert!(taken.applied);
    let other = cluster.store(3).consensus(LOCKS).unwrap();
    let refused = other.compare_and_set("leader", None, text("three")).await.unwrap();
    assert_eq!((refused.applied, refused.value), (false, text("two")));
    assert_eq!(other.get("leader").await, Ok(text("two")));
}

#[tokio::test(start_paused = true)]
async fn a_minority_gets_accurate_outcomes_in_time() {
    let cluster = StoreCluster::of(3).await;
    cluster.network.isolate(NodeId::new(1));
    let names = cluster.store(1).last_writer(NAMES).unwrap().within(Duration::from_secs(1));
    let failed = names.put("key", "value").await.unwrap_err();
    assert_eq!(failed, StoreError::Failed(Error::Indeterminate { acked: 1, needed: 2 }));
    assert_eq!(failed.outcome(), Outcome::Unknown);
    names.clone().at(Level::ONE).put("key", "value").await.expect("one owner is enough");
    assert_eq!(cluster.store(2).last_writer(NAMES).unwrap().get("other").await, Ok(None), "the others go on");
}

#[tokio::test(start_paused = true)]
async fn nothing_is_sent_if_too_many_replicas_are_suspected() {
    let cluster = StoreCluster::of(3).await;
    let store = cluster.store(1);
    store.suspect(NodeId::new(2), true);
    store.suspect(NodeId::new(3), true);
    let refused = store.register(FLAGS).unwrap().write("flag", "on").await.unwrap_err();
    assert_eq!(refused, StoreError::Failed(Error::Unavailable { alive: 1, needed: 2 }));
    assert_eq!(refused.outcome(), Outcome::NotDone);
    store.suspect(NodeId::new(2), false);
    store.register(FLAGS).unwrap().write("flag", "on").await.expect("two are enough");
}

#[tokio::test(start_paused = true)]
async fn a_session_reads_its_writes_wherever_it_reads() {
    let cluster = StoreCluster::of(3).await;
    let session = cluster.store(1).session();
    for round in 0..20 {
        let value = format!("{round}");
        let names =
            |node| cluster.store(node).last_writer(NAMES).unwrap().at(Level::ONE).in_session(&session);
        names(1 + round % 3).put("key", value.clone()).await.unwrap();
        assert_eq!(names(1 + (round + 1) % 3).get("key").await, Ok(Some(value.into())));
    }
    assert!(session.token().to_bytes().len() < 200);
}

#[tokio::test(start_paused = true)]
async fn a_session_drops_fully_replicated_versions() {
    let cluster = StoreCluster::of(3).await;
    let session = cluster.store(1).session();
    let empty = session.token().to_bytes().len();
    let names = cluster.store(1).last_writer(NAMES).unwrap().at(Level::ONE).in_session(&session);
    for at in 0..20 {
        names.put(format!("key {at}"), "value").await.unwrap();
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    let length = session.token().to_bytes().len();
    assert!(length <= empty + 50, "{length} bytes for one key, whose owners have not been heard of");
    let names = names.at(Level::ALL);
    for at in 0..20 {
        names.get(format!("key {at}")).await.unwrap();
    }
    assert!(session.token().to_bytes().len() <= empty + 8, "only the time of the last write is left");
}

#[tokio::test(start_paused = true)]
async fn a_stopping_store_answers_all_callers_and_releases_its_storage() {
    let cluster = StoreCluster::of(3).await;
    cluster.network.isolate(NodeId::new(1));
    let store = cluster.store(1).clone();
    let names = store.last_writer(NAMES).unwrap();
    let waiting = tokio::spawn({
        let names = names.clone();
        async move { names.put("key", "value").await }
    });
    tokio::time::sleep(Duration::from_millis(10)).await;
    assert!(matches!(store.shutdown().await, StopReason::Shutdown));
    assert_eq!(waiting.await.unwrap(), Err(StoreError::Stopped));
    assert_eq!(names.put("key", "value").await, Err(StoreError::NotRunning));
}

#[tokio::test(start_paused = true)]
async fn a_storage_failure_stops_the_node_with_its_reason() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let storage = SimulatedStorage::new(StoreId::new(1));
    let transport = Arc::new(network.join(NodeId::new(1)));
    let store = Store::start(transport, storage.clone(), config(1, 1)).await.unwrap();
    store.last_writer(NAMES).unwrap().put("key", "value").await.unwrap();
    storage.fail_next_sync();
    assert_eq!(store.last_writer(NAMES).unwrap().put("key", "other").await, Err(StoreError::Stopped));
    assert!(matches!(store.ended().await, StopReason::Storage(_)));
}

/// A deletion computes the key's replicas several times, including after its storage read.
#[tokio::test(start_paused = true)]
async fn a_fault_of_the_core_is_not_blamed_on_the_storage() {
    let mut bugs = 0;
    for good in 0..8 {
        let network = MemoryNetwork::new(ClusterId::new(1));
        let calls = Arc::new(AtomicUsize::new(0));
        let mut stores = Vec::new();
        for node in [1, 2] {
            let (mut config, calls) = (config(node, 2), Arc::clone(&calls));
            config.view.replicas = 1;
            let place = move |key: &Key, _: &[Member], _: usize, owners: &mut Vec<NodeId>| {
                let is_good = key.bytes != "bad" || calls.fetch_add(1, Ordering::Relaxed) < good;
                assert!(is_good, "a broken strategy");
                owners.push(NodeId::new(1));
            };
            config.strategy = Box::new(place);
            let transport = Arc::new(network.join(NodeId::new(node)));
            let storage = MemoryStorage::new(StoreId::new(node.into()));
            stores.push(Store::start(transport, storage, config).await.unwrap());
        }
        stores[0].filled().await.unwrap();
        if stores[0].last_writer(NAMES).unwrap().delete("bad").await.is_err() {
            let reason = stores[0].ended().await;
            assert!(matches!(reason, StopReason::Bug(_)), "after {good} calls: {reason}");
            bugs += 1;
        }
    }
    assert!(bugs > 2, "only {bugs} calls");
}

#[tokio::test(start_paused = true)]
async fn acknowledged_writes_survive_a_restart() {
    let network = MemoryNetwork::new(ClusterId::new(1));
    let storage = SimulatedStorage::new(StoreId::new(1));
    for round in 0..3_u8 {
        let transport = Arc::new(network.join(NodeId::new(1)));
        let store = Store::start(transport, storage.clone(), config(1, 1)).await.unwrap();
        let names = store.last_writer(NAMES).unwrap();
        if round > 0 {
            assert_eq!(names.get("key").await, Ok(Some(vec![round - 1].into())));
        }
        names.put("key", vec![round]).await.unwrap();
        store.shutdown().await;
        storage.crash(0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_storage_that_blocks_is_kept_off_the_runtime() {
    #[derive(Debug)]
    struct Blocking(MemoryStorage, std::thread::ThreadId);
    impl Blocking {
        fn check(&self) {
            assert_ne!(std::thread::current().id(), self.1, "the runtime's own thread was used");
        }
    }
    impl Storage for Blocking {
        fn recover(&self) -> Result<quorate_storage::Recovered, quorate_storage::StorageError> {
            self.check();
            self.0.recover()
        }
        fn get(&self, key: &quorate_storage::Key) -> Result<Option<Bytes>, quorate_storage::StorageError> {
            self.check();
            self.0.get(key)
        }
        fn scan(
            &self,
            keyspace: KeyspaceId,
            from: &[u8],
            bytes_max: usize,
        ) -> Result<quorate_storage::Scanned, quorate_storage::StorageError> {
            self.check();
            self.0.scan(keyspace, from, bytes_max)
        }
        fn write(&mut self, batch: &[quorate_storage::Write]) -> Result<(), quorate_storage::StorageError> {
            self.check();
            self.0.write(batch)
        }
        fn sync(&mut self) -> Result<(), quorate_storage::StorageError> {
            self.check();
            self.0.sync()
        }
    }
    let network = MemoryNetwork::new(ClusterId::new(1));
    let storage = Blocking(MemoryStorage::new(StoreId::new(1)), std::thread::current().id());
    let transport = Arc::new(network.join(NodeId::new(1)));
    let store = Store::start(transport, storage, config(1, 1)).await.unwrap();
    let names = store.last_writer(NAMES).unwrap();
    names.put("key", "value").await.unwrap();
    assert_eq!(names.get("key").await, Ok(text("value")));
    assert!(matches!(store.shutdown().await, StopReason::Shutdown));
}

#[tokio::test(start_paused = true)]
async fn invalid_input_is_rejected_immediately() {
    let cluster = StoreCluster::of(1).await;
    let store = cluster.store(1);
    assert_eq!(store.causal(KeyspaceId::new(9)).unwrap_err(), KeyspaceError::Unknown(KeyspaceId::new(9)));
    let other = KeyspaceError::Manner { keyspace: NAMES, wanted: Manner::Causal, manner: Manner::LastWriter };
    assert_eq!(store.causal(NAMES).unwrap_err(), other);
    let transport = Arc::clone(&cluster.transports[0]) as Arc<dyn Transport>;
    let second = Store::start(transport.clone(), MemoryStorage::new(StoreId::new(7)), config(1, 1)).await;
    assert!(matches!(second, Err(StartError::Transport(_))));
    let foreign = Store::start(transport, MemoryStorage::new(StoreId::new(7)), config(2, 2)).await;
    assert!(matches!(foreign, Err(StartError::Config(_))));
    let long = store.last_writer(NAMES).unwrap().put(vec![0; 5000], "value").await.unwrap_err();
    assert!(matches!(long, StoreError::Failed(Error::Invalid { .. })), "{long:?}");
}

#[tokio::test(start_paused = true)]
async fn a_change_of_the_members_shows_in_the_view() {
    let cluster = StoreCluster::of(3).await;
    let store = cluster.store(1);
    assert_eq!(store.view().epoch, 1);
    let removed = tokio::time::timeout(Duration::from_secs(30), store.remove_node(3)).await;
    let completed = removed.expect("the others hear of it though nobody reads or writes").unwrap();
    assert_eq!(store.view(), completed.view);
    assert_eq!(completed.view.members, [1, 2].map(|node| Member::new(NodeId::new(node))));
    assert_eq!(store.remove_node(3).await.expect("a repeat changes nothing").view, completed.view);
}

#[tokio::test(start_paused = true)]
async fn dropping_the_last_handle_stops_the_node() {
    let mut cluster = StoreCluster::of(1).await;
    let store = cluster.stores.remove(0);
    let mut names = Some(store.last_writer(NAMES).unwrap());
    drop(store);
    names.as_ref().unwrap().put("key", "value").await.expect("a keyspace is a handle, too");
    names.take();
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    let again =
        Store::start(cluster.transports[0].clone(), MemoryStorage::new(StoreId::new(8)), config(1, 1)).await;
    assert!(again.is_ok(), "the protocol was let go: {again:?}");
}

#[tokio::test(start_paused = true)]
async fn both_sides_of_a_partition_take_causal_writes_at_one_and_lose_none() {
    let cluster = StoreCluster::of(3).await;
    cluster.network.isolate(NodeId::new(3));
    let carts = |node| cluster.store(node).causal(CARTS).unwrap();
    carts(1).at(Level::ONE).put("alice", "a book", &Context::default()).await.expect("node 1 is an owner");
    carts(3).at(Level::ONE).put("alice", "a pen", &Context::default()).await.expect("node 3 is one, too");
    cluster.network.heal_all();
    let read = carts(2).at(Level::ALL).get("alice").await.unwrap();
    assert_eq!(read.values.len(), 2);
}

/// Many clients change one key through all nodes. Each change finishes, and each increment counts once.
#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow")]
async fn contending_proposers_all_complete_their_changes() {
    let cluster = StoreCluster::of(3).await;
    for (keys, clients, turns) in [(20, 12, 100), (1, 24, 10)] {
        let tasks: Vec<_> = (0..clients)
            .map(|client| {
                let locks = cluster.store(1 + client % 3).consensus(LOCKS).unwrap();
                tokio::spawn(async move {
                    for turn in 0..turns {
                        let key = format!("{keys}/{}", (turn * 7 + client) % keys);
                        let mut before = locks.get(key.clone()).await.unwrap();
                        loop {
                            let count = before.as_deref().map_or(0, |count| count[0]);
                            let more = Some(Bytes::from(vec![count + 1]));
                            let changed = locks.compare_and_set(key.clone(), before, more).await.unwrap();
                            if changed.applied {
                                break;
                            }
                            before = changed.value;
                        }
                    }
                })
            })
            .collect();
        for task in tasks {
            task.await.unwrap();
        }
        let (locks, mut total) = (cluster.store(1).consensus(LOCKS).unwrap(), 0);
        for key in 0..keys {
            let count = locks.get(format!("{keys}/{key}")).await.unwrap().expect("it was set");
            total += u64::from(count[0]);
        }
        assert_eq!(total, clients * turns, "{keys} keys");
    }
}
