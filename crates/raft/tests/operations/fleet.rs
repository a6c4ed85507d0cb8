use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_raft::config::Draws;
use quorate_raft::engine::{BootId, Envelope};
use quorate_raft::error::StartError;
use quorate_raft::links::{Inbox, Links, TransportGroups, TransportLinks};
use quorate_raft::storage::Memory;
use quorate_raft::{Config, Node, NodeId};
use quorate_transport::MemoryNetwork;
use quorate_transport::faulty::{Faulty, FaultyConfig};

pub(super) use crate::driver::cluster::{Journal, command, soon};

pub(super) struct Fleet {
    pub(super) network: MemoryNetwork,
    pub(super) disks: BTreeMap<u64, Memory>,
    pub(super) nodes: BTreeMap<u64, Node<Journal>>,
    pub(super) links: BTreeMap<u64, Arc<Watched>>,
    pub(super) config: fn(u64) -> Config,
    pub(super) queue_bytes: usize,
    /// Nodes whose links implement only the required methods.
    pub(super) plain: Vec<u64>,
    /// Whether links drop the control messages with a tag of 20 or more, such as the snapshot window.
    pub(super) drops_new_controls: bool,
    boots: u64,
}

pub(super) fn three(id: u64) -> Config {
    if id <= 3 { Config::new(id).members([(1, ""), (2, ""), (3, "")]) } else { Config::new(id) }
}

pub(super) fn listed(id: u64) -> Config {
    Config::new(id).members([(1, "a:1"), (2, "b:1"), (3, "c:1")])
}

pub(super) async fn pass(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

impl Fleet {
    pub(super) fn new(seed: u64, config: fn(u64) -> Config) -> Self {
        let (disks, nodes, links, plain) = Default::default();
        let network = MemoryNetwork::new(1.into());
        Self {
            network,
            disks,
            nodes,
            links,
            config,
            queue_bytes: 16 << 20,
            plain,
            drops_new_controls: false,
            boots: seed * 1_000,
        }
    }

    /// Three running nodes that all hold one write.
    pub(super) async fn formed(seed: u64, config: fn(u64) -> Config) -> Self {
        let mut fleet = Self::new(seed, config);
        fleet.start([1, 2, 3]).await;
        fleet.write(1).await;
        fleet.all_hold(1).await;
        fleet
    }

    pub(super) async fn start(&mut self, ids: impl IntoIterator<Item = u64>) {
        for id in ids {
            self.try_start(id).await.expect("the node starts");
        }
    }

    pub(super) async fn try_start(&mut self, id: u64) -> Result<(), StartError> {
        self.boots += 1;
        let disk = self.disks.entry(id).or_insert(Memory::new(u128::from(self.boots))).clone();
        let mut queue = FaultyConfig::default();
        queue.queue_bytes = self.queue_bytes;
        let faulty = Arc::new(Faulty::with_config(Arc::new(self.network.join(id.into())), queue));
        let inner = TransportGroups::new(faulty.clone())?.links(0);
        let watched = Arc::new(Watched {
            inner: inner.clone(),
            faulty,
            sent: 0.into(),
            addresses: Mutex::default(),
            drops_new_controls: self.drops_new_controls,
        });
        self.links.insert(id, watched.clone());
        let links: Arc<dyn Links> = if self.plain.contains(&id) { Arc::new(Plain(inner)) } else { watched };
        let draws = Draws { boot: BootId::new(self.boots), seed: self.boots };
        self.nodes
            .insert(id, Node::start_with((self.config)(id), disk, Journal::default(), links, draws).await?);
        Ok(())
    }

    pub(super) fn kill(&mut self, id: u64) {
        self.network.crash(id.into());
        self.nodes.remove(&id);
        self.disks.entry(id).and_modify(|disk| *disk = disk.crash());
    }

    pub(super) fn wipe(&mut self, id: u64) -> Memory {
        self.kill(id);
        self.disks.remove(&id).expect("the node has a disk")
    }

    /// The leader and the two followers among nodes 1 to 3.
    pub(super) fn roles(&self) -> [u64; 3] {
        let leader = self.nodes.values().find_map(|node| node.status().leader).expect("a leader").get();
        [leader, leader % 3 + 1, (leader + 1) % 3 + 1]
    }

    pub(super) async fn write(&self, id: u64) {
        self[id].propose(command("x")).await.expect("the write succeeds");
    }

    pub(super) async fn all_hold(&self, writes: usize) {
        for node in self.nodes.values() {
            assert_eq!(node.read(|journal| journal.0.len()).await, Ok(writes), "{node:?}");
        }
    }

    pub(super) async fn until_voter(&self, id: u64) {
        soon(self[id].wait(|status| status.voter)).await.expect("the node runs");
    }

    pub(super) fn has_no_leader(&self) -> bool {
        self.nodes.values().all(|node| node.status().leader.is_none())
    }
}

impl std::ops::Index<u64> for Fleet {
    type Output = Node<Journal>;

    fn index(&self, id: u64) -> &Node<Journal> {
        &self.nodes[&id]
    }
}

struct Plain(TransportLinks);

impl Links for Plain {
    fn start(&self, inbox: Inbox) -> Result<(), StartError> {
        self.0.start(inbox)
    }
    fn send(&self, to: NodeId, envelope: Envelope) -> Result<(), Box<Envelope>> {
        self.0.send(to, Envelope::decode(envelope.encode()).expect("a message decodes"))
    }
    fn stop(&self) {
        self.0.stop();
    }
}

pub(super) struct Watched {
    inner: TransportLinks,
    drops_new_controls: bool,
    pub(super) faulty: Arc<Faulty>,
    pub(super) sent: AtomicUsize,
    pub(super) addresses: Mutex<BTreeMap<u64, String>>,
}

impl Links for Watched {
    fn start(&self, inbox: Inbox) -> Result<(), StartError> {
        self.inner.start(inbox)
    }
    fn stop(&self) {
        self.inner.stop();
    }
    fn send(&self, to: NodeId, envelope: Envelope) -> Result<(), Box<Envelope>> {
        let (head, payloads) = envelope.encode_parts();
        // The kind follows the header, whose length depends on whether it names the receiver's store.
        if self.drops_new_controls
            && envelope.message().is_none()
            && head[58 + 16 * usize::from(head[11])] >= 20
        {
            return Ok(());
        }
        self.inner.send(to, envelope)?;
        self.sent.fetch_add(
            head.len() + payloads.iter().map(|bytes| bytes.len()).sum::<usize>(),
            Ordering::Relaxed,
        );
        Ok(())
    }
    fn set_address(&self, node: NodeId, address: &str) {
        self.addresses.lock().expect("no panic").insert(node.get(), address.to_owned());
    }
}
