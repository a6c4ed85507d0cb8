//! Nodes whose message delays follow a distribution, in virtual time.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{BootId, Core, NodeId, Rng, StoreId, Time};
use quorate_quorum::config::{AskFirst, Start};
use quorate_quorum::keyspace::Context;
use quorate_quorum::protocol::{Action, Input, Message, Node, Operation, OperationId, Output};
use quorate_quorum::view::{Member, Strategy, ZonedRendezvous};
use quorate_quorum::{Config, Keyspace, Level, View};
use quorate_storage::{Key, KeyspaceId, Recovered, Write};

pub(crate) const LATEST: KeyspaceId = KeyspaceId::new(1);
pub(crate) const CONSENSUS: KeyspaceId = KeyspaceId::new(2);
/// Three of four nodes own a key; the fourth asks them.
const NODES: u64 = 4;

/// A replica's response time: 0.5 ms plus an exponential 0.3 ms. One response in a hundred stalls for 50 ms.
pub(crate) fn answer_time(rng: &mut Rng) -> Duration {
    let unit = (rng.range(0..1 << 53) + 1) as f64 / (1_u64 << 53) as f64;
    let stall = if rng.chance(10_000) { 0.05 } else { 0.0 };
    Duration::from_secs_f64(0.000_5 - 0.000_3 * unit.ln() + stall)
}

/// The second-fastest of three replies: the lower bound for a quorum.
pub(crate) fn second_fastest(count: usize) -> Vec<Duration> {
    let mut rng = Rng::from_seed(7);
    let second = |_| {
        let mut times = [answer_time(&mut rng), answer_time(&mut rng), answer_time(&mut rng)];
        times.sort();
        times[1]
    };
    (0..count).map(second).collect()
}

/// The 99th percentile, in milliseconds.
pub(crate) fn p99(mut times: Vec<Duration>) -> f64 {
    times.sort();
    times[times.len() * 99 / 100].as_secs_f64() * 1e3
}

/// The simulated nodes and their event queue.
pub(crate) struct World {
    nodes: BTreeMap<NodeId, Node>,
    records: BTreeMap<(NodeId, Key), Bytes>,
    mail: BTreeMap<(Time, u64), (NodeId, NodeId, Message)>,
    sent: u64,
    /// Operations that were answered, and whether they succeeded.
    pub(crate) replied: BTreeMap<OperationId, bool>,
    /// The value that the latest answer for a register has shown, by node.
    pub(crate) values: BTreeMap<NodeId, Option<Bytes>>,
    pub(crate) now: Time,
    rng: Rng,
    delay: fn(&Message, &mut Rng) -> Duration,
}

/// How long reads or writes at a quorum take, one after another.
pub(crate) fn latencies(ask: AskFirst, writes: bool, count: usize) -> Vec<Duration> {
    // The whole round-trip delay is applied to the response.
    let delay = |message: &Message, rng: &mut Rng| {
        let is_reply = message.encode()[1] == REPLY;
        if is_reply { answer_time(rng) } else { Duration::ZERO }
    };
    let mut world = World::found(NODES, ask, delay);
    let all: Vec<Member> = (1..=NODES).map(|node| Member::new(NodeId::new(node))).collect();
    let mut took = Vec::new();
    for at in 0.. {
        if took.len() == count {
            break;
        }
        let key = Key::new(LATEST, format!("key-{at}"));
        let mut owners = Vec::new();
        ZonedRendezvous.place(&key, &all, 3, &mut owners);
        let coordinator = all.iter().map(|member| member.node).find(|node| !owners.contains(node));
        let level = Level::QUORUM;
        let action = if writes {
            Action::Put { level, value: Some(Bytes::from_static(b"value")), context: Context::default() }
        } else {
            Action::Read { level }
        };
        let (id, began) = (OperationId(at), world.now);
        let operation = Operation { key, action, deadline: Time::MAX, session: None };
        world.input(coordinator.expect("one of four"), Input::Operate { id, operation });
        while !world.replied.contains_key(&id) {
            world.step();
        }
        assert!(world.replied[&id], "all are up");
        took.push(world.now.since(began));
        let next = began + Duration::from_millis(2);
        while world.now < next && world.step_before(next) {}
        world.now = world.now.max(next);
    }
    took
}

impl World {
    pub(crate) fn found(nodes: u64, ask: AskFirst, delay: fn(&Message, &mut Rng) -> Duration) -> Self {
        let members = || (1..=nodes).map(|node| Member::new(NodeId::new(node)));
        let mut world = Self {
            nodes: BTreeMap::new(),
            records: BTreeMap::new(),
            mail: BTreeMap::new(),
            sent: 0,
            replied: BTreeMap::new(),
            values: BTreeMap::new(),
            now: Time::from_millis(1),
            rng: Rng::from_seed(1),
            delay,
        };
        for id in 1..=nodes {
            let mut config = Config::new(NodeId::new(id), View::new(3, members()))
                .keyspace(LATEST, Keyspace::LAST_WRITER)
                .keyspace(CONSENSUS, Keyspace::CONSENSUS);
            (config.start, config.ask, config.anti_entropy) = (Start::Found, ask, None);
            let recovered = Recovered { store: StoreId::new(id.into()), ..Recovered::default() };
            let node =
                Node::new(config, recovered, BootId::new(id), id, world.now).expect("a valid configuration");
            world.nodes.insert(NodeId::new(id), node);
            world.input(NodeId::new(id), Input::Wall(Time::from_millis(1_700_000_000_000)));
        }
        while world.nodes.values().any(|node| !node.status().is_full) {
            world.step();
        }
        world
    }

    pub(crate) fn step(&mut self) {
        self.step_before(Time::MAX);
    }

    /// The next message or deadline, if it is before then.
    fn step_before(&mut self, limit: Time) -> bool {
        let mail = self.mail.first_key_value().map(|((time, _), _)| *time);
        let deadlines = self.nodes.iter().filter_map(|(id, node)| Some((node.deadline()?, *id)));
        let deadline = deadlines.min();
        match (mail, deadline) {
            (Some(mail), deadline) if mail < limit && deadline.is_none_or(|(time, _)| mail <= time) => {
                self.now = self.now.max(mail);
                if let Some((_, (from, to, message))) = self.mail.pop_first() {
                    self.input(to, Input::Message { from, message });
                }
                true
            }
            (_, Some((time, id))) if time < limit => {
                self.now = self.now.max(time);
                self.input(id, Input::Deadline);
                true
            }
            _ => false,
        }
    }

    pub(crate) fn input(&mut self, id: NodeId, input: Input) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            let Some(node) = self.nodes.get_mut(&id) else { return };
            node.handle(self.now, input);
            while let Some(output) = node.poll() {
                match output {
                    Output::Send { to, message, .. } => {
                        let delay = (self.delay)(&message, &mut self.rng);
                        self.sent += 1;
                        self.mail.insert((self.now + delay, self.sent), (id, to, message));
                    }
                    Output::Persist { id: write, batch } => {
                        for write in batch {
                            if let Write::Record { key, record: Some(record) } = write {
                                self.records.insert((id, key), record);
                            }
                        }
                        inputs.push_back(Input::Persisted(write));
                    }
                    Output::Load { key } => {
                        let record = self.records.get(&(id, key.clone())).cloned();
                        inputs.push_back(Input::Loaded { key, record });
                    }
                    Output::Scan { id: scan, .. } => {
                        let scanned = quorate_storage::Scanned { records: Vec::new(), ended: true };
                        inputs.push_back(Input::Scanned { id: scan, scanned });
                    }
                    Output::Reply { id: operation, result } => {
                        self.replied.insert(operation, result.is_ok());
                        if let Ok(Ok(value)) = result.map(|success| success.done.single()) {
                            self.values.insert(id, value);
                        }
                    }
                    Output::KeepHint { id: hint, .. } => {
                        inputs.push_back(Input::HintKept { id: hint, kept: true })
                    }
                    Output::Replayed { .. } | Output::Event(_) => {}
                }
            }
        }
    }
}

/// The kind in the second byte of a reply.
const REPLY: u8 = 2;
