//! Operator mistakes, failing disks and slow links.

mod configuration;
mod damage;
mod hints;
mod identity;
mod ordering;
mod resends;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_replication::{
    ClusterId, Config, Event, Keyspace, KeyspaceId, LastWriter, Level, Member, NodeId, SimulatedStorage,
    Start, StartError, Storage, Store, StoreId, View,
};
use quorate_transport::MemoryNetwork;

const NAMES: KeyspaceId = KeyspaceId::new(1);
const KEYS: usize = 20;

/// A network of stores, and the reasons of their `Refused` events.
struct Network {
    links: MemoryNetwork,
    refusals: Arc<Mutex<Vec<&'static str>>>,
}

impl Network {
    fn new() -> Self {
        Self { links: MemoryNetwork::new(ClusterId::new(1)), refusals: Arc::default() }
    }

    async fn try_start(&self, disk: &SimulatedStorage, config: Config) -> Result<Store, StartError> {
        let refusals = Arc::clone(&self.refusals);
        let observer = move |event: &Event| {
            if let Event::Refused { reason, .. } = event {
                refusals.lock().expect("no panic").push(*reason);
            }
        };
        Store::builder(Arc::new(self.links.join(config.node)), disk.clone(), config)
            .observer(observer)
            .start()
            .await
    }

    async fn start(&self, disk: &SimulatedStorage, config: Config) -> Store {
        self.try_start(disk, config).await.expect("the node starts")
    }

    async fn bootstrap(&self, disks: &[SimulatedStorage], view: &View) -> Vec<Store> {
        let mut stores = Vec::new();
        for (node, disk) in (1..).zip(disks) {
            stores.push(self.start(disk, Config { start: Start::Found, ..config(node, view) }).await);
        }
        settle().await;
        stores
    }

    fn has_refused(&self, text: &str) -> bool {
        self.refusals.lock().expect("no panic").iter().any(|reason| reason.contains(text))
    }
}

fn members(nodes: impl IntoIterator<Item = u64>) -> impl Iterator<Item = Member> {
    nodes.into_iter().map(NodeId::new).map(Member::new)
}

fn view(nodes: u64) -> View {
    View::new(3, members(1..=nodes))
}

fn config(node: u64, view: &View) -> Config {
    Config::new(NodeId::new(node), view.clone()).keyspace(NAMES, Keyspace::LAST_WRITER)
}

fn disk(store: u128) -> SimulatedStorage {
    SimulatedStorage::new(StoreId::new(store))
}

fn records(disk: &SimulatedStorage) -> usize {
    disk.scan(NAMES, &[], usize::MAX).expect("readable").records.len()
}

fn names(store: &Store) -> LastWriter {
    store.last_writer(NAMES).expect("configured")
}

async fn write_keys(store: &Store, level: Level) {
    for key in 0..KEYS {
        names(store).at(level).put(key.to_string(), "value").await.expect("enough replicas are up");
    }
}

async fn assert_keys(store: &Store) {
    for key in 0..KEYS {
        assert_eq!(names(store).get(key.to_string()).await, Ok(Some("value".into())), "key {key}");
    }
}

async fn settle() {
    tokio::time::sleep(Duration::from_secs(10)).await;
}

fn invalid_field<T>(started: Result<T, StartError>) -> Option<&'static str> {
    match started {
        Err(StartError::Config(error)) => Some(error.field),
        _ => None,
    }
}
