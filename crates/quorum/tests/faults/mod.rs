//! Operator mistakes, failing disks and slow links.

mod backups;
mod changes;
mod clocks;
mod cluster_names;
mod configuration;
mod damage;
mod dead_replicas;
mod formation;
mod hints;
mod identity;
mod keyspaces;
mod losses;
mod ordering;
mod procedures;
mod resends;
mod restores;
mod scans;
mod sessions;
mod stops;
mod transfers;
#[cfg(feature = "typed")]
mod typed;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_core::{ClusterId, NodeId, StoreId, Time};
use quorate_quorum::config::Start;
use quorate_quorum::error::StartError;
use quorate_quorum::keyspace::LastWriter;
use quorate_quorum::status::Event;
use quorate_quorum::view::Member;
use quorate_quorum::{Config, Keyspace, Level, Store, View};
use quorate_storage::{KeyspaceId, SimulatedStorage, Storage};
use quorate_transport::MemoryNetwork;

use crate::cluster::Steps;

const NAMES: KeyspaceId = KeyspaceId::new(1);
const CARTS: KeyspaceId = KeyspaceId::new(100);
const LOCKS: KeyspaceId = KeyspaceId::new(101);
const GRACE: Duration = Duration::from_secs(300);
const KEYS: usize = 20;

/// A network of stores, and the reasons of their `Refused` and `Mismatch` events.
struct Network {
    links: MemoryNetwork,
    refusals: Arc<Mutex<Vec<&'static str>>>,
    wall: Wall,
}

/// A wall clock that follows Tokio's paused clock.
#[derive(Clone, Copy)]
struct Wall(tokio::time::Instant, Time);

impl quorate_clocks::source::TimeSource for Wall {
    fn now(&self) -> Time {
        self.1 + self.0.elapsed()
    }
}

impl Network {
    fn new() -> Self {
        let wall = Wall(tokio::time::Instant::now(), Time::from_millis(1 << 40));
        Self { links: MemoryNetwork::new(ClusterId::new(1)), refusals: Arc::default(), wall }
    }

    async fn try_start(&self, disk: &SimulatedStorage, config: Config) -> Result<Store, StartError> {
        self.builder(disk, config).start().await
    }

    fn builder(&self, disk: &SimulatedStorage, config: Config) -> quorate_quorum::Builder {
        let refusals = Arc::clone(&self.refusals);
        let observer = move |event: &Event| {
            if let Event::Refused { reason, .. } | Event::Mismatch { field: reason, .. } = event {
                refusals.lock().expect("no panic").push(*reason);
            }
        };
        Store::builder(Arc::new(self.links.join(config.node)), disk.clone(), config)
            .observer(observer)
            .wall(self.wall)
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

/// The single steps of a change, which an application on the previous release takes by hand.
trait ByHand {
    /// Submits a view, and lets the nodes exchange what follows at once.
    async fn submit(&self, view: View);
    /// Waits until the node has adopted a view of at least this epoch.
    async fn viewed(&self, epoch: u64);
}

impl ByHand for Store {
    async fn submit(&self, view: View) {
        self.submit_view(view);
        tokio::time::sleep(Duration::from_millis(1)).await;
    }

    async fn viewed(&self, epoch: u64) {
        let mut statuses = quorate_quorum::Handle::watch(self);
        while statuses.next().await.expect("the node runs").epoch.view < epoch {}
    }
}

fn members(nodes: impl IntoIterator<Item = u64>) -> impl Iterator<Item = Member> {
    nodes.into_iter().map(NodeId::new).map(Member::new)
}

fn view(nodes: u64) -> View {
    View::new(3, members(1..=nodes))
}

fn config(node: u64, view: &View) -> Config {
    let mut config = Config::new(NodeId::new(node), view.clone());
    (config.tombstones_after, config.hints.life) = (GRACE, GRACE / 4);
    config
        .keyspace(NAMES, Keyspace::LAST_WRITER)
        .keyspace(CARTS, Keyspace::CAUSAL)
        .keyspace(LOCKS, Keyspace::CONSENSUS)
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

fn invalid_field<T>(started: Result<T, StartError>) -> Option<String> {
    match started {
        Err(StartError::Config(error)) => Some(error.field().to_owned()),
        _ => None,
    }
}

fn mismatch<T>(result: Result<T, quorate_quorum::error::StoreError>) -> Option<&'static str> {
    match result {
        Err(quorate_quorum::error::StoreError::Failed(quorate_quorum::error::Error::Mismatch {
            field,
            ..
        })) => Some(field),
        _ => None,
    }
}

/// A copy of a node's files, with the same store ID.
fn copy(disk: &SimulatedStorage) -> SimulatedStorage {
    use quorate_storage::{Key, Write};
    let recovered = disk.recover().expect("readable");
    let mut batch: Vec<Write> =
        recovered.states.into_iter().map(|(name, value)| Write::State { name, value }).collect();
    for keyspace in [NAMES, CARTS, LOCKS] {
        let records = disk.scan(keyspace, &[], usize::MAX).expect("readable").records.into_iter();
        batch.extend(
            records.map(|(key, record)| Write::Record { key: Key::new(keyspace, key), record: Some(record) }),
        );
    }
    let mut copy = SimulatedStorage::new(recovered.store);
    copy.write(&batch).and_then(|()| copy.sync()).expect("writable");
    copy
}

/// Moves a stopped node's hints to a write-ahead log of cluster 1, as if the node had kept them there.
#[cfg(feature = "wal")]
fn move_hints_to_log(disk: &SimulatedStorage, directory: &std::path::Path) {
    use quorate_storage::internal::checksum::Location;
    use quorate_storage::{Key, Write};
    let keyspace = KeyspaceId::new(0xffff_ff48);
    let mut disk = disk.clone();
    let mut log = quorate_wal::Log::open(directory).expect("it opens");
    let hints = disk.scan(keyspace, &[], usize::MAX).expect("readable").records;
    assert!(!hints.is_empty());
    for (name, stored) in hints {
        let place = u128::from_be_bytes(name[..].try_into().expect("a target and an index"));
        let key = Key::new(keyspace, name);
        let hint = Location::from(&key).verify(&stored).expect("intact");
        log.append(quorate_wal::StreamId::new((place >> 64) as u64), place as u64, &hint).expect("writable");
        disk.write(&[Write::Record { key, record: None }]).expect("writable");
    }
    log.write_sealed("cluster", &1_u64.to_le_bytes()).and_then(|()| log.commit()).expect("writable");
    disk.sync().expect("writable");
}
