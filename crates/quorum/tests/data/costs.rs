//! Counts the calls, bytes and storage reads that operations take.

use std::sync::atomic::AtomicUsize;

use async_trait::async_trait;
use bytes::Bytes;
use quorate_quorum::Level;
use quorate_quorum::keyspace::KeyRange;
use quorate_storage::{Key, Recovered, Scanned, StorageError, Write};
use quorate_transport::error::RegisterError;
use quorate_transport::memory::MemoryTransport;
use quorate_transport::{
    CallError, Handler, Message, NodeIdentity, ProtocolId, Registration, SendError, Status, StatusCode,
};

use super::*;

/// A client's transport that counts its calls, other than probes.
struct Counting {
    inner: MemoryTransport,
    /// Whether it rejects the requests that a node on the previous release does not know.
    has_old_nodes: bool,
    calls: AtomicUsize,
    received_bytes: AtomicUsize,
}

#[async_trait]
impl Transport for Counting {
    fn wrapped(&self) -> Option<&dyn Transport> {
        Some(&self.inner)
    }

    fn local(&self) -> &NodeIdentity {
        self.inner.local()
    }

    fn try_send(&self, to: NodeId, message: Message) -> Result<(), SendError> {
        self.inner.try_send(to, message)
    }

    async fn call(&self, to: NodeId, message: Message) -> Result<Bytes, CallError> {
        let kind = message.body.to_bytes()[1];
        if self.has_old_nodes && kind > 4 {
            return Err(CallError::Remote(Status::new(StatusCode::Rejected, "invalid request")));
        }
        let response = self.inner.call(to, message).await?;
        if kind != 1 {
            self.calls.fetch_add(1, Ordering::Relaxed);
            self.received_bytes.fetch_add(response.len(), Ordering::Relaxed);
        }
        Ok(response)
    }

    fn register(
        &self,
        protocol: ProtocolId,
        handler: Arc<dyn Handler>,
    ) -> Result<Registration, RegisterError> {
        self.inner.register(protocol, handler)
    }
}

fn counting_client(cluster: &Cluster, id: u64, has_old_nodes: bool) -> (Client, Arc<Counting>) {
    let inner = cluster.network.join(NodeId::new(id));
    let transport = Arc::new(Counting { inner, has_old_nodes, calls: 0.into(), received_bytes: 0.into() });
    (Client::connect(transport.clone(), "memory:1").unwrap(), transport)
}

#[tokio::test(start_paused = true)]
async fn a_client_downloads_only_the_entry_that_it_replaces_or_removes() {
    let cluster = Cluster::new(3).await;
    let orders = cluster.store(1).map(ORDERS).unwrap();
    let carts = cluster.store(1).set(CARTS).unwrap();
    for has_old_nodes in [false, true] {
        orders.insert("ada", "large", vec![0; 10_000]).await.unwrap();
        orders.insert("ada", "book", "1").await.unwrap();
        orders.insert("ada", "pen", "1").await.unwrap();
        carts.add("ada", vec![0; 10_000]).await.unwrap();
        carts.add("ada", "pen").await.unwrap();

        let (client, counts) = counting_client(&cluster, 100 + u64::from(has_old_nodes), has_old_nodes);
        client.map(ORDERS).insert("ada", "book", "2").await.unwrap();
        client.map(ORDERS).remove("ada", "pen").await.unwrap();
        client.set(CARTS).remove("ada", "pen").await.unwrap();
        assert_eq!(counts.received_bytes.load(Ordering::Relaxed) > 1000, has_old_nodes);

        let order = orders.get("ada").await.unwrap();
        assert_eq!((order.len(), order.get_all("book")), (2, vec!["2".into()]));
        assert_eq!(carts.get("ada").await.unwrap().len(), 1);
    }
}

/// Storage that counts the records which are read one at a time.
struct CountingStorage {
    inner: SimulatedStorage,
    gets: Arc<AtomicUsize>,
}

impl Storage for CountingStorage {
    fn recover(&self) -> Result<Recovered, StorageError> {
        self.inner.recover()
    }

    fn get(&self, key: &Key) -> Result<Option<Bytes>, StorageError> {
        self.gets.fetch_add(1, Ordering::Relaxed);
        self.inner.get(key)
    }

    fn scan(&self, keyspace: KeyspaceId, from: &[u8], bytes_max: usize) -> Result<Scanned, StorageError> {
        self.inner.scan(keyspace, from, bytes_max)
    }

    fn write(&mut self, batch: &[Write]) -> Result<(), StorageError> {
        self.inner.write(batch)
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        self.inner.sync()
    }

    fn blocks(&self) -> bool {
        false
    }
}

/// Returns a cluster with 100 keys on all of their replicas, and the count of its single reads.
async fn filled(nodes: u64) -> (Cluster, Arc<AtomicUsize>) {
    let mut cluster = Cluster::stopped(nodes);
    let gets = Arc::new(AtomicUsize::new(0));
    for node in 1..=nodes {
        let inner = SimulatedStorage::new(StoreId::new(node.into()));
        cluster.disks.insert(node, inner.clone());
        let storage = CountingStorage { inner, gets: Arc::clone(&gets) };
        let transport = Arc::new(cluster.network.join(NodeId::new(node)));
        let wall = Wall { started: cluster.started, lead: Duration::ZERO };
        let builder = Store::builder(transport, storage, cluster.config(node, Start::Found));
        cluster.stores.insert(node, builder.wall(wall).start().await.unwrap());
    }
    cluster.ready().await;
    let sessions = cluster.sessions(1).at(Level::ALL);
    for number in 0..100 {
        sessions.put(format!("{number:02}"), "value").await.unwrap();
    }
    gets.store(0, Ordering::Relaxed);
    (cluster, gets)
}

#[tokio::test(start_paused = true)]
async fn scans_and_backups_read_no_key_by_itself_while_the_replicas_agree() {
    for nodes in [3, 5] {
        let (cluster, gets) = filled(nodes).await;
        for level in [Level::ONE, Level::QUORUM, Level::ALL] {
            let page = cluster.sessions(2).at(level).scan_range(.., 1000).await.unwrap();
            assert_eq!(page.entries.len(), 100);
            assert!(page.entries.iter().all(|(_, value)| value == "value"));
        }
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("backup");
        cluster.store(2).backup_whole_store(&file).await.unwrap();
        let mut restored = SimulatedStorage::new(StoreId::new(9));
        quorate_storage::backup::restore(&file, &mut restored).unwrap();
        assert_eq!(restored.scan(SESSIONS, &[], usize::MAX).unwrap().records.len(), 100);
        assert_eq!(gets.load(Ordering::Relaxed), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_scan_reads_and_repairs_the_keys_on_which_the_replicas_differ() {
    let (cluster, _) = filled(3).await;
    let sessions = cluster.sessions(1).at(Level::ALL);
    let keys = ["10", "20"].map(|key| Key::new(SESSIONS, key));
    let disk = || cluster.disks[&1].clone();
    let old = keys.clone().map(|key| Write::Record { record: disk().get(&key).unwrap(), key });
    sessions.put("10", "newer").await.unwrap();
    sessions.delete("20").await.unwrap();
    // Two replicas agree on the old records, which is a quorum and not the scan's level.
    for node in [1, 2] {
        cluster.disks[&node].clone().write(&old).unwrap();
    }
    let page = sessions.scan_range("10".."21", 1000).await.unwrap();
    assert_eq!((page.entries.len(), &page.entries[0].1[..]), (10, &b"newer"[..]));
    let version = |key| cluster.disks[&1].get(key).unwrap();
    for (key, old) in keys.iter().zip(old) {
        assert_ne!(Write::Record { key: key.clone(), record: version(key) }, old);
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_scans_a_page_in_one_call() {
    let (cluster, _) = filled(3).await;
    let expected = cluster.sessions(1).scan_range("10".."90", 50).await.unwrap();
    assert_eq!(expected.entries.len(), 50);
    for (has_old_nodes, calls) in [(false, 1), (true, 51)] {
        let (client, counts) = counting_client(&cluster, 100 + u64::from(has_old_nodes), has_old_nodes);
        assert_eq!(client.last_writer(SESSIONS).scan_range("10".."90", 50).await.unwrap(), expected);
        assert_eq!(counts.calls.load(Ordering::Relaxed), calls);
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_reads_the_values_that_do_not_fit_a_response() {
    let cluster = Cluster::new(3).await;
    let sessions = cluster.sessions(1).at(Level::ALL);
    let value = |number: u8| vec![number; if number == 1 { 512 << 10 } else { 10 }];
    for number in 0..3 {
        sessions.put(vec![number], value(number)).await.unwrap();
    }
    let (client, counts) = counting_client(&cluster, 100, false);
    let remote = client.last_writer(SESSIONS).at(Level::ALL);
    let mut numbers = Vec::new();
    let mut pages = 0;
    let mut rest = Some(KeyRange::from(..));
    while let Some(range) = rest {
        let page = remote.scan_range(range, 1000).await.unwrap();
        assert!(page.entries.iter().all(|(key, found)| *found == value(key[0])));
        numbers.extend(page.entries.iter().map(|(key, _)| key[0]));
        pages += 1;
        rest = page.rest;
    }
    assert_eq!(numbers, [0, 1, 2]);
    assert_eq!(counts.calls.load(Ordering::Relaxed), pages + 1);
}

#[tokio::test(start_paused = true)]
async fn a_client_reads_the_keys_for_which_the_node_has_no_time() {
    let cluster = Cluster::with_delay(3, SECOND / 5).await;
    let mut writes = Vec::new();
    for number in 0..320 {
        let locks = cluster.store(1).consensus_named("locks").unwrap();
        writes.push(tokio::spawn(async move { locks.set(format!("{number:03}"), "held").await }));
    }
    for write in writes {
        write.await.unwrap().unwrap();
    }
    let locks = cluster.client("memory:1").consensus(KeyspaceId::from_name("locks"));
    locks.get("000").await.unwrap();
    sleep(2 * SECOND).await;
    // The listing and five rounds of reads take 2.4 s, and the first call of a read gets 1 s.
    let page = locks.within(3 * SECOND).scan_range(.., 1000).await.unwrap();
    assert_eq!(page.entries.len(), 320);
}
