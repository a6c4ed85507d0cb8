//! Copies, restores and corrupts disks, and runs sites without a simulated world.
#![expect(clippy::unwrap_used, reason = "a failure in a helper fails the test")]

use std::collections::VecDeque;

use bytes::Bytes;
use quorate_core::{BootId, Core, NodeId, StoreId, Time};
use quorate_multi_leader::protocol::{Input, Node, Output, Recovered, Reply, Request, RequestId};
use quorate_multi_leader::{Config, Error, Event};
use quorate_storage::error::InvalidConfig;
use quorate_storage::{Key, KeyspaceId, SimulatedStorage, StateName, Storage, Write};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{Topology, put};

pub(super) const RECORDS: u32 = 0;
pub(super) const CHANGES: u32 = 1;
pub(super) const REMOVED: u32 = 2;
pub(super) const LINKS: u32 = 3;
pub(super) const LONG: u32 = 4;

pub(super) fn entries(disk: &SimulatedStorage, keyspace: u32) -> Vec<(Bytes, Bytes)> {
    disk.scan(KeyspaceId::new(keyspace), &[], usize::MAX).unwrap().records
}

pub(super) fn set(keyspace: u32, key: Bytes, record: Option<Bytes>) -> Write {
    Write::Record { key: Key::new(KeyspaceId::new(keyspace), key), record }
}

pub(super) fn disk_with(store: StoreId, writes: &[Write]) -> SimulatedStorage {
    let mut disk = SimulatedStorage::new(store);
    disk.write(writes).and_then(|()| disk.sync()).unwrap();
    disk
}

/// The store ID, and the writes that recreate the contents.
pub(super) fn contents(disk: &SimulatedStorage) -> (StoreId, Vec<Write>) {
    let recovered = disk.recover().unwrap();
    let mut writes: Vec<_> =
        recovered.states.into_iter().map(|(name, value)| Write::State { name, value }).collect();
    for keyspace in RECORDS..=LONG {
        writes.extend(
            entries(disk, keyspace).into_iter().map(|(key, record)| set(keyspace, key, Some(record))),
        );
    }
    (recovered.store, writes)
}

/// A copy of the file, with the same store ID.
pub(super) fn copy(disk: &SimulatedStorage) -> SimulatedStorage {
    let (store, writes) = contents(disk);
    disk_with(store, &writes)
}

/// The storage that `restore` creates from a backup of `disk`.
pub(super) fn restored(disk: &SimulatedStorage, store: StoreId) -> SimulatedStorage {
    let ((source, mut writes), name) = (contents(disk), StateName(0xff01));
    let source = source.get().to_le_bytes();
    let checksum = xxh3_64_with_seed(&source, name.0.into()).to_le_bytes();
    writes.push(Write::State { name, value: [&source[..], &[2], &checksum[..4]].concat().into() });
    disk_with(store, &writes)
}

pub(super) fn flipped(bytes: &Bytes, bit: usize) -> Bytes {
    let mut bytes = bytes.to_vec();
    bytes[bit / 8] ^= 1 << (bit % 8);
    bytes.into()
}

/// Flips a bit of an entry. The key's bits come first.
pub(super) fn flip(disk: &SimulatedStorage, keyspace: u32, (key, value): &(Bytes, Bytes), bit: usize) {
    let (moved, value) = match bit.checked_sub(key.len() * 8) {
        Some(bit) => (key.clone(), flipped(value, bit)),
        None => (flipped(key, bit), value.clone()),
    };
    disk.clone().write(&[set(keyspace, key.clone(), None), set(keyspace, moved, Some(value))]).unwrap();
}

pub(super) fn open(config: Config, disk: &SimulatedStorage, boot: u64) -> Result<Node, InvalidConfig> {
    Node::new(config, &Recovered::read(disk).unwrap(), BootId::new(boot), Time::ZERO)
}

/// Sites 1, 2, … whose messages and storage requests take no time.
pub(super) struct Bench {
    pub(super) sites: Vec<(Node, SimulatedStorage)>,
    pub(super) events: Vec<Event>,
    now: Time,
}

impl Bench {
    pub(super) fn start(disks: &[SimulatedStorage], boot: u64) -> Self {
        let start = |(site, disk): (u64, &SimulatedStorage)| {
            let mut node = open(Topology::Mesh.links(disks.len() as u64, site), disk, boot).unwrap();
            node.handle(Time::ZERO, Input::Wall(Time::from_millis(1_700_000_000_000 + boot * 1_000_000)));
            (node, disk.clone())
        };
        Self { sites: (1..).zip(disks).map(start).collect(), events: Vec::new(), now: Time::ZERO }
    }

    pub(super) fn ask(&mut self, site: u64, request: Request) -> Result<Reply, Error> {
        self.run([(site, Input::Request { id: RequestId(0), request })].into()).expect("it replies")
    }

    pub(super) fn get(&mut self, site: u64, key: &str) -> Result<Option<Bytes>, Error> {
        match self.ask(site, Request::Read { key: key.to_owned().into() })? {
            Reply::Read(seen) => Ok(seen.value),
            Reply::Written => panic!("it was a read"),
        }
    }

    /// Lets a site load its indexes. The messages that it sends meanwhile are lost.
    pub(super) fn load(&mut self, site: u64) {
        let (node, disk) = &mut self.sites[site as usize - 1];
        while let Some(output) = node.poll() {
            if let Output::Work(work) = output {
                node.handle(self.now, Input::Finished(work.carry_out(disk).unwrap()));
            }
        }
    }

    pub(super) fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now += std::time::Duration::from_secs(1);
            self.run((1..=self.sites.len() as u64).map(|site| (site, Input::Deadline)).collect());
        }
    }

    fn run(&mut self, mut inputs: VecDeque<(u64, Input)>) -> Option<Result<Reply, Error>> {
        let mut reply = None;
        while let Some((site, input)) = inputs.pop_front() {
            let (node, disk) = &mut self.sites[site as usize - 1];
            node.handle(self.now, input);
            while let Some(output) = node.poll() {
                match output {
                    Output::Work(work) => {
                        node.handle(self.now, Input::Finished(work.carry_out(disk).unwrap()))
                    }
                    Output::Send { to, message, .. } => {
                        inputs.push_back((to.get(), Input::Message { from: NodeId::new(site), message }));
                    }
                    Output::Reply { result, .. } => reply = Some(result),
                    Output::Event(event) => self.events.push(event),
                }
            }
            disk.sync().unwrap();
        }
        reply
    }
}

/// The disks of another cluster with the same node IDs. Each holds the key "foreign".
pub(super) fn foreign_cluster(count: u64) -> Vec<SimulatedStorage> {
    let disks: Vec<_> = (1..=count).map(|site| SimulatedStorage::new(StoreId::new(site.into()))).collect();
    let mut bench = Bench::start(&disks, 0);
    bench.ask(1, put("foreign", "value")).unwrap();
    bench.wait(1);
    disks
}
