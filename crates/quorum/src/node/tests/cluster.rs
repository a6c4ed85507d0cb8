//! A single-threaded cluster: nodes, disks that lose unsynced writes, and a network that reorders, drops and
//! duplicates.
#![allow(dead_code, reason = "each test file uses a part")]

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{BootId, Core, NodeId, Rng, StoreId, Time};
use quorate_quorum::error::Error;
use quorate_quorum::hints::Delivery;
use quorate_quorum::protocol::{
    Action, Failure, Input, Message, Node, Operation, OperationId, Output, Success,
};
use quorate_quorum::session::Token;
use quorate_quorum::status::Event;
use quorate_quorum::view::{Member, Strategy, Zone, ZonedRendezvous};
use quorate_quorum::{Config, View};
use quorate_storage::io::WriteId;
use quorate_storage::{Key, KeyspaceId, Recovered, Scanned, StateName, Write};

pub(crate) type Outcome = Result<Success, Error>;

#[derive(Clone, PartialEq, Debug, Default)]
pub(crate) struct Disk {
    pub(crate) records: BTreeMap<Key, Bytes>,
    pub(crate) states: BTreeMap<StateName, Bytes>,
}

impl Disk {
    pub(crate) fn apply(&mut self, batch: &[Write]) {
        for write in batch {
            match write {
                Write::Record { key, record: Some(record) } => {
                    self.records.insert(key.clone(), record.clone());
                }
                Write::Record { key, record: None } => {
                    self.records.remove(key);
                }
                Write::State { name, value } => {
                    self.states.insert(*name, value.clone());
                }
            }
        }
    }

    pub(crate) fn scan(&self, keyspace: KeyspaceId, from: &[u8], bytes_max: usize) -> Scanned {
        let first = Key::new(keyspace, Bytes::copy_from_slice(from));
        let mut scanned = Scanned { records: Vec::new(), ended: true };
        let mut bytes = 0;
        for (key, record) in self.records.range(first..).filter(|(key, _)| key.keyspace == keyspace) {
            if bytes >= bytes_max {
                scanned.ended = false;
                break;
            }
            bytes += key.bytes.len() + record.len();
            scanned.records.push((key.bytes.clone(), record.clone()));
        }
        scanned
    }
}

pub(crate) struct Host {
    pub(crate) node: Option<Node>,
    pub(crate) store: StoreId,
    pub(crate) durable: Disk,
    seen: Disk,
    writes: VecDeque<(WriteId, Vec<Write>)>,
    pub(crate) events: Vec<Event>,
    /// The latest messages that it has sent.
    pub(crate) sent: VecDeque<Message>,
    starts: u64,
}

pub(crate) struct SansIoCluster {
    pub(crate) now: Time,
    pub(crate) rng: Rng,
    pub(crate) hosts: BTreeMap<NodeId, Host>,
    /// Messages in flight.
    pub(crate) mail: Vec<(NodeId, NodeId, Bytes)>,
    pub(crate) replies: BTreeMap<u64, Outcome>,
    /// The tokens of sessions after operations that failed.
    pub(crate) tokens: BTreeMap<u64, Token>,
    pub(crate) answered: u64,
    last: u64,
    pub(crate) configure: fn(&mut Config),
    pub(crate) view: View,
    /// The loss rate in millionths.
    pub(crate) loss: u32,
    pub(crate) double: u32,
    /// Pairs of nodes that can't talk, in both directions.
    pub(crate) cut: Vec<(u64, u64)>,
    pub(crate) skew: BTreeMap<NodeId, Duration>,
    /// Stored hints, with their holders and targets.
    pub(crate) hints: Vec<(NodeId, NodeId, Key, Bytes)>,
    /// The results of replayed hints.
    pub(crate) replayed: Vec<Delivery>,
    /// A node whose record reads are stalled, and their pending results.
    pub(crate) stalled: Option<(NodeId, Vec<Input>)>,
    /// Messages other than those that a write carries.
    pub(crate) sent: u64,
    pub(crate) sent_bytes: u64,
}

impl SansIoCluster {
    pub(crate) fn new(nodes: u64, seed: u64, configure: fn(&mut Config)) -> Self {
        let view = View::new(3, (1..=nodes).map(|node| Member::new(NodeId::new(node))));
        Self::with_view(view, seed, configure)
    }

    /// Two zones with half the nodes each. Every node is a replica of every key.
    pub(crate) fn in_zones(nodes: u64, seed: u64, configure: fn(&mut Config)) -> Self {
        let zone = |node| Zone::new(if node > nodes / 2 { 2 } else { 1 });
        let member = |node| Member { zone: zone(node), ..Member::new(NodeId::new(node)) };
        Self::with_view(View::new(nodes as u8, (1..=nodes).map(member)), seed, configure)
    }

    fn with_view(view: View, seed: u64, configure: fn(&mut Config)) -> Self {
        let nodes = view.members.len() as u64;
        let mut cluster = Self {
            now: Time::from_millis(1),
            rng: Rng::from_seed(seed),
            hosts: BTreeMap::new(),
            mail: Vec::new(),
            replies: BTreeMap::new(),
            tokens: BTreeMap::new(),
            answered: 0,
            last: 0,
            configure,
            view,
            loss: 0,
            double: 0,
            cut: Vec::new(),
            skew: BTreeMap::new(),
            hints: Vec::new(),
            replayed: Vec::new(),
            stalled: None,
            sent: 0,
            sent_bytes: 0,
        };
        for node in 1..=nodes {
            cluster.add(node, quorate_quorum::config::Start::Found);
        }
        let founded = |host: &Host| host.events.iter().any(|event| matches!(event, Event::Filled { .. }));
        while !cluster.hosts.values().all(founded) {
            cluster.step();
        }
        cluster
    }

    pub(crate) fn add(&mut self, node: u64, start: quorate_quorum::config::Start) {
        let store = StoreId::new(u128::from(self.rng.next_u64()));
        let (durable, seen) = (Disk::default(), Disk::default());
        let host = Host {
            node: None,
            store,
            durable,
            seen,
            writes: VecDeque::new(),
            events: Vec::new(),
            sent: VecDeque::new(),
            starts: 0,
        };
        self.hosts.insert(NodeId::new(node), host);
        self.start(node, start);
    }

    pub(crate) fn start(&mut self, node: u64, start: quorate_quorum::config::Start) {
        let id = NodeId::new(node);
        let mut config = Config::new(id, self.view.clone());
        config.start = start;
        (self.configure)(&mut config);
        self.start_with(config);
    }

    pub(crate) fn start_with(&mut self, config: Config) {
        let id = config.node;
        let (boot, seed, now) = (BootId::new(self.rng.next_u64()), self.rng.next_u64(), self.now);
        let host = self.hosts.get_mut(&id).expect("the test names nodes that exist");
        let states = host.durable.states.iter().map(|(name, value)| (*name, value.clone())).collect();
        let recovered = Recovered { store: host.store, states };
        host.starts += 1;
        host.node = Some(Node::new(config, recovered, boot, seed, now).expect("a valid configuration"));
        self.tell_wall(id);
        self.drain(id);
    }

    pub(crate) fn tell_wall(&mut self, id: NodeId) {
        let skew = self.skew.get(&id).copied().unwrap_or_default();
        let wall = Time::from_millis(1_700_000_000_000) + self.now.since(Time::ZERO) + skew;
        self.input(id, Input::Wall(wall));
    }

    /// Stops a node; what was not synced is lost.
    pub(crate) fn crash(&mut self, node: u64) {
        let host = self.hosts.get_mut(&NodeId::new(node)).expect("the test names nodes that exist");
        host.node = None;
        let kept = self.rng.index(host.writes.len() + 1);
        for (_, batch) in host.writes.drain(..).take(kept) {
            host.durable.apply(&batch);
        }
        host.seen = host.durable.clone();
    }

    /// Wipes a node's storage, so that it restarts with a new store ID.
    pub(crate) fn wipe(&mut self, node: u64) {
        self.crash(node);
        let store = StoreId::new(u128::from(self.rng.next_u64()));
        let host = self.hosts.get_mut(&NodeId::new(node)).expect("the test names nodes that exist");
        (host.store, host.durable, host.seen) = (store, Disk::default(), Disk::default());
    }

    pub(crate) fn input(&mut self, id: NodeId, input: Input) {
        let now = self.now;
        if let Some(node) = self.hosts.get_mut(&id).and_then(|host| host.node.as_mut()) {
            node.handle(now, input);
            self.drain(id);
        }
    }

    fn drain(&mut self, id: NodeId) {
        loop {
            let Some(host) = self.hosts.get_mut(&id) else { return };
            let Some(output) = host.node.as_mut().and_then(Core::poll) else { return };
            match output {
                Output::Send { to, message, .. } => {
                    assert_ne!(to, id, "a node handles its own messages internally");
                    let bytes = message.encode();
                    assert_eq!(
                        Message::decode(bytes.clone()).as_ref(),
                        Ok(&message),
                        "the layout loses nothing"
                    );
                    self.sent += u64::from(!is_carried(&bytes));
                    self.sent_bytes += bytes.len() as u64;
                    self.mail.push((id, to, bytes));
                    host.sent.push_back(message);
                    if host.sent.len() > 8 {
                        host.sent.pop_front();
                    }
                }
                Output::Persist { id: write, batch } => {
                    host.seen.apply(&batch);
                    host.writes.push_back((write, batch));
                }
                Output::Load { key } => {
                    let record = host.seen.records.get(&key).cloned();
                    match &mut self.stalled {
                        Some((node, reads)) if *node == id => reads.push(Input::Loaded { key, record }),
                        _ => self.input(id, Input::Loaded { key, record }),
                    }
                }
                Output::Scan { id: scan, keyspace, from, bytes_max } => {
                    let scanned = host.seen.scan(keyspace, &from, bytes_max);
                    self.input(id, Input::Scanned { id: scan, scanned });
                }
                Output::Reply { id: operation, result } => {
                    if let Err(Failure { session: Some(token), .. }) = &result {
                        self.tokens.insert(operation.0, token.clone());
                    }
                    let result = result.map_err(|failure| failure.error);
                    let earlier = self.replies.insert(operation.0, result);
                    self.answered += 1;
                    assert!(earlier.is_none(), "operation {} was answered twice", operation.0);
                }
                Output::KeepHint { id: hint, owner, key, record } => {
                    self.hints.push((id, owner, key, record));
                    self.input(id, Input::HintKept { id: hint, kept: true });
                }
                Output::Replayed { delivered, .. } => self.replayed.push(delivered),
                Output::Event(event) => host.events.push(event),
            }
        }
    }

    fn is_cut(&self, from: NodeId, to: NodeId) -> bool {
        self.cut.contains(&(from.get(), to.get())) || self.cut.contains(&(to.get(), from.get()))
    }

    /// Delivers a message, completes a write or advances time. Returns `false` if no event is left.
    pub(crate) fn step(&mut self) -> bool {
        let disks: Vec<NodeId> = self
            .hosts
            .iter()
            .filter(|(_, host)| host.node.is_some() && !host.writes.is_empty())
            .map(|(id, _)| *id)
            .collect();
        let choices = self.mail.len() + disks.len();
        if choices == 0 || self.rng.chance(20_000) {
            return self.pass_time() || choices > 0;
        }
        let chosen = self.rng.index(choices);
        if chosen >= self.mail.len() {
            let id = disks[chosen - self.mail.len()];
            let host = self.hosts.get_mut(&id).expect("it was listed");
            if let Some((write, batch)) = host.writes.pop_front() {
                host.durable.apply(&batch);
                self.input(id, Input::Persisted(write));
            }
            return true;
        }
        let (from, to, bytes) = self.mail.swap_remove(chosen);
        if self.is_cut(from, to) || self.rng.chance(self.loss) {
            return true;
        }
        if self.rng.chance(self.double) {
            self.mail.push((from, to, bytes.clone()));
        }
        let message = Message::decode(bytes).expect("what was sent");
        self.input(to, Input::Message { from, message });
        true
    }

    /// Advances to the next deadline, or by a millisecond if anything is in flight.
    fn pass_time(&mut self) -> bool {
        let deadlines = self.hosts.values().filter_map(|host| host.node.as_ref().and_then(Core::deadline));
        let writing = self.hosts.values().any(|host| host.node.is_some() && !host.writes.is_empty());
        let under_way = writing || !self.mail.is_empty();
        let soon = self.now + Duration::from_millis(1);
        let Some(next) = deadlines.min().map(|next| if under_way { next.min(soon) } else { next }) else {
            self.now = soon;
            return false;
        };
        self.now = self.now.max(next);
        let due: Vec<NodeId> = self.hosts.keys().copied().collect();
        for id in due {
            self.tell_wall(id);
            self.input(id, Input::Deadline);
        }
        true
    }

    pub(crate) fn run(&mut self, steps: usize) {
        for _ in 0..steps {
            self.step();
        }
    }

    /// Runs the cluster for this long.
    pub(crate) fn run_for(&mut self, time: Duration) {
        let end = self.now + time;
        while self.now < end {
            if !self.step() {
                return;
            }
        }
    }

    pub(crate) fn submit(&mut self, node: u64, key: &Key, action: Action, session: Option<Token>) -> u64 {
        self.submit_within(node, key, action, session, Duration::from_secs(5))
    }

    pub(crate) fn submit_within(
        &mut self,
        node: u64,
        key: &Key,
        action: Action,
        session: Option<Token>,
        within: Duration,
    ) -> u64 {
        self.last += 1;
        let operation = Operation { key: key.clone(), action, deadline: self.now + within, session };
        self.input(NodeId::new(node), Input::Operate { id: OperationId(self.last), operation });
        self.last
    }

    /// Runs until the operation has a result.
    pub(crate) fn wait(&mut self, id: u64) -> Outcome {
        for _ in 0..1_000_000 {
            if let Some(outcome) = self.replies.get(&id) {
                return outcome.clone();
            }
            self.step();
        }
        panic!("operation {id} was never answered");
    }

    pub(crate) fn call(&mut self, node: u64, key: &Key, action: Action) -> Outcome {
        let id = self.submit(node, key, action, None);
        self.wait(id)
    }

    pub(crate) fn call_in(&mut self, node: u64, key: &Key, action: Action, session: &mut Token) -> Outcome {
        self.call_within(node, key, action, session, Duration::from_secs(5))
    }

    pub(crate) fn call_within(
        &mut self,
        node: u64,
        key: &Key,
        action: Action,
        session: &mut Token,
        within: Duration,
    ) -> Outcome {
        let id = self.submit_within(node, key, action, Some(session.clone()), within);
        let outcome = self.wait(id);
        match &outcome {
            Ok(success) => *session = success.session.clone().expect("a session's token comes back"),
            Err(_) => self.tokens.remove(&id).into_iter().for_each(|token| *session = token),
        }
        outcome
    }

    /// Delivers all messages from one node to another.
    pub(crate) fn deliver(&mut self, from: u64, to: u64) {
        let (from, to) = (NodeId::new(from), NodeId::new(to));
        let (now, later) = std::mem::take(&mut self.mail)
            .into_iter()
            .partition(|(sender, receiver, _)| (*sender, *receiver) == (from, to));
        self.mail = later;
        for (_, _, bytes) in now {
            let message = Message::decode(bytes).expect("what was sent");
            self.input(to, Input::Message { from, message });
        }
    }

    /// Delivers a node's messages to all other nodes, and then their answers.
    pub(crate) fn round_trip(&mut self, node: u64) {
        let peers = Vec::from_iter(self.hosts.keys().map(|id| id.get()).filter(|peer| *peer != node));
        for peer in &peers {
            self.deliver(node, *peer);
        }
        self.sync_all();
        for peer in &peers {
            self.deliver(*peer, node);
        }
    }

    /// Makes every pending write durable.
    pub(crate) fn sync_all(&mut self) {
        for id in self.hosts.keys().copied().collect::<Vec<_>>() {
            let host = self.hosts.get_mut(&id).expect("it was listed");
            let writes = std::mem::take(&mut host.writes);
            writes.iter().for_each(|(_, batch)| host.durable.apply(batch));
            writes.into_iter().for_each(|(write, _)| self.input(id, Input::Persisted(write)));
        }
    }

    /// Completes the stalled reads.
    pub(crate) fn end_stall(&mut self) {
        let (node, reads) = self.stalled.take().expect("a node is stalled");
        assert!(!reads.is_empty(), "nothing has waited");
        reads.into_iter().for_each(|read| self.input(node, read));
    }

    /// Flips a bit of a stored record.
    pub(crate) fn damage(&mut self, node: u64, key: &Key) {
        let host = self.hosts.get_mut(&NodeId::new(node)).expect("the test names nodes that exist");
        for disk in [&mut host.durable, &mut host.seen] {
            let record = disk.records.get_mut(key).expect("there is a record");
            let mut bytes = record.to_vec();
            bytes[3] ^= 1;
            *record = bytes.into();
        }
    }

    /// Replays all stored hints.
    pub(crate) fn replay_hints(&mut self) {
        for (at, (keeper, owner, key, record)) in std::mem::take(&mut self.hints).into_iter().enumerate() {
            let id = quorate_quorum::protocol::HintId(at as u64);
            self.input(keeper, Input::Replay { id, owner, key, record });
        }
    }

    pub(crate) fn has_event(&self, node: u64, found: impl Fn(&Event) -> bool) -> bool {
        self.hosts[&NodeId::new(node)].events.iter().any(found)
    }

    pub(crate) fn record(&self, node: u64, key: &Key) -> Option<&Bytes> {
        self.hosts[&NodeId::new(node)].seen.records.get(key)
    }

    /// The seeds of a randomized test. A failing one is printed.
    pub(crate) fn seeds(default: u64) -> std::ops::Range<u64> {
        let count =
            std::env::var("QUORATE_SEEDS").ok().and_then(|count| count.parse().ok()).unwrap_or(default);
        let first = std::env::var("QUORATE_SEED").ok().and_then(|first| first.parse().ok()).unwrap_or(0);
        first..first + count
    }
}

/// Builds the views of a change without a procedure, as an application on the previous release can.
pub(crate) trait Steps {
    fn joint(&self, next: impl IntoIterator<Item = Member>) -> View;
    fn complete(&self) -> View;
    fn abort(&self) -> View;
}

impl Steps for View {
    fn joint(&self, next: impl IntoIterator<Item = Member>) -> View {
        Self { epoch: self.epoch + 1, next: Some(Self::new(self.replicas, next).members), ..self.clone() }
    }

    fn complete(&self) -> View {
        let members = self.next.clone().unwrap_or_else(|| self.members.clone());
        Self { epoch: self.epoch + 1, replicas: self.replicas, members, next: None }
    }

    fn abort(&self) -> View {
        Self { epoch: self.epoch + 1, next: None, ..self.clone() }
    }
}

/// Whether an encoded message is a write that carries a handshake, a mark or a listing. It has operation zero.
fn is_carried(bytes: &[u8]) -> bool {
    bytes[1] == REQUEST && bytes[42..50] == [0; 8]
}

/// Whether an encoded message is a request to write a record.
pub(crate) fn is_write(bytes: &[u8]) -> bool {
    bytes[1] == REQUEST && bytes[63] == 4
}

/// The kind in a request's second byte.
const REQUEST: u8 = 1;

pub(crate) const CAUSAL: KeyspaceId = KeyspaceId::new(1);
pub(crate) const LATEST: KeyspaceId = KeyspaceId::new(2);
pub(crate) const REGISTER: KeyspaceId = KeyspaceId::new(3);
pub(crate) const CONSENSUS: KeyspaceId = KeyspaceId::new(4);
pub(crate) const MERGED: KeyspaceId = KeyspaceId::new(5);

/// One keyspace of each mode, and a merged keyspace of sorted words.
pub(crate) fn plain(config: &mut Config) {
    use quorate_quorum::Keyspace;
    config.anti_entropy = None;
    config.keyspaces = BTreeMap::from([
        (CAUSAL, Keyspace::CAUSAL),
        (LATEST, Keyspace::LAST_WRITER),
        (REGISTER, Keyspace::REGISTER),
        (CONSENSUS, Keyspace::CONSENSUS),
        (MERGED, Keyspace::merged(union)),
    ]);
}

/// The union of two sets of words.
fn union(one: &[u8], other: &[u8]) -> Bytes {
    assert!(one.is_ascii() && other.is_ascii(), "words are text");
    let words: std::collections::BTreeSet<&[u8]> =
        one.split(|byte| *byte == b' ').chain(other.split(|byte| *byte == b' ')).collect();
    Bytes::from(words.into_iter().collect::<Vec<_>>().join(&b' '))
}

pub(crate) fn key(keyspace: KeyspaceId, name: &str) -> Key {
    Key::new(keyspace, Bytes::copy_from_slice(name.as_bytes()))
}

pub(crate) fn bytes(text: &str) -> Bytes {
    Bytes::copy_from_slice(text.as_bytes())
}

/// The replicas in preference order.
pub(crate) fn owners_of(cluster: &SansIoCluster, key: &Key) -> Vec<u64> {
    let mut owners = Vec::new();
    ZonedRendezvous.place(key, &cluster.view.members, cluster.view.replicas.into(), &mut owners);
    owners.into_iter().map(NodeId::get).collect()
}
