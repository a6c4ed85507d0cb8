//! Two nodes whose records differ widely.

use std::collections::{BTreeMap, VecDeque};

use quorate_core::{BootId, Core, StoreId};
use quorate_storage::reconcile::Steps;
use quorate_storage::{KeyspaceId, Recovered, Scanned, StateName, Write};

use super::session::STEPS_MAX;
use super::*;
use crate::node::Node;
use crate::types::config::{Config, HandOff, Start};
use crate::types::io::{Event, Input, Output};
use crate::types::level::Level;
use crate::types::message::Message;
use crate::types::operation::{Action, Context, Operation, OperationId};
use crate::types::view::{Member, View};

const LATEST: KeyspaceId = KeyspaceId::new(1);

#[derive(Default)]
struct Disk {
    records: BTreeMap<Bytes, Bytes>,
    states: BTreeMap<StateName, Bytes>,
}

struct Pair {
    now: Time,
    nodes: Vec<Node>,
    disks: Vec<Disk>,
    /// Messages in flight, oldest first, with their recipients.
    mail: VecDeque<(usize, Message)>,
    events: Vec<Event>,
    /// The maximum steps in one turn, and the total.
    steps: (usize, usize),
}

impl Pair {
    fn new() -> Self {
        let disks = vec![Disk::default(), Disk::default()];
        let mail = VecDeque::new();
        let events = Vec::new();
        let mut pair =
            Self { now: Time::from_millis(1), nodes: Vec::new(), disks, mail, events, steps: (0, 0) };
        pair.start();
        pair
    }

    /// Starts both nodes from their disks.
    fn start(&mut self) {
        let view = View::new(2, [1, 2].map(|node| Member::new(NodeId::new(node))));
        self.nodes = (0..2)
            .map(|at| {
                let mut config = Config::new(NodeId::new(at + 1), view.clone());
                config = config.keyspace(LATEST, crate::types::keyspace::Keyspace::LAST_WRITER);
                config.start = Start::Found;
                config.hand_off = HandOff::Never;
                let every = Duration::from_millis(500);
                config.anti_entropy = Some(crate::types::config::AntiEntropy {
                    every,
                    bytes_per_second: 1 << 30,
                    ..Default::default()
                });
                let states = self.disks[at as usize].states.iter();
                let states = states.map(|(name, value)| (*name, value.clone())).collect();
                let recovered = Recovered { store: StoreId::new(at.into()), states };
                let boot = BootId::new(self.now.as_nanos() + at);
                Node::new(config, recovered, boot, at, self.now).expect("a valid configuration")
            })
            .collect();
        for at in 0..2 {
            self.handle(at, Input::Wall(Time::from_millis(1_700_000_000_000) + self.now.since(Time::ZERO)));
        }
    }

    fn handle(&mut self, at: usize, input: Input) {
        let mut inputs = VecDeque::from([input]);
        while let Some(input) = inputs.pop_front() {
            let count =
                |node: &Node| (node.anti_entropy().0.work.since, node.anti_entropy().0.work.steps.taken());
            let (since, before) = count(&self.nodes[at]);
            self.nodes[at].handle(self.now, input);
            // The step count restarts after each pause.
            let (renewed, taken) = count(&self.nodes[at]);
            let taken = if renewed == since { taken - before } else { taken };
            self.steps = (self.steps.0.max(taken), self.steps.1 + taken);
            while let Some(output) = self.nodes[at].poll() {
                inputs.extend(self.carry_out(at, output));
            }
        }
    }

    fn carry_out(&mut self, at: usize, output: Output) -> Option<Input> {
        let disk = &mut self.disks[at];
        match output {
            Output::Send { message, .. } => self.mail.push_back((1 - at, message)),
            Output::Persist { id, batch } => {
                for write in batch {
                    match write {
                        Write::Record { key, record: Some(record) } => {
                            drop(disk.records.insert(key.bytes, record))
                        }
                        Write::Record { key, record: None } => drop(disk.records.remove(&key.bytes)),
                        Write::State { name, value } => drop(disk.states.insert(name, value)),
                    }
                }
                return Some(Input::Persisted(id));
            }
            Output::Load { key } => {
                let record = disk.records.get(&key.bytes).cloned();
                return Some(Input::Loaded { key, record });
            }
            Output::Scan { id, from, .. } => {
                let found = disk.records.range(from..).take(1001);
                let mut records: Vec<_> = found.map(|(key, record)| (key.clone(), record.clone())).collect();
                let ended = records.len() <= 1000;
                records.truncate(1000);
                return Some(Input::Scanned { id, scanned: Scanned { records, ended } });
            }
            Output::Event(event) => self.events.push(event),
            Output::Reply { result, .. } => drop(result.expect("both are up")),
            Output::KeepHint { .. } | Output::Replayed { .. } => {}
        }
        None
    }

    fn run_until(&mut self, is_done: impl Fn(&Self) -> bool) {
        while !is_done(self) {
            assert!(
                self.now < Time::from_millis(60_000),
                "a minute was not enough: {:?}",
                self.events.last()
            );
            while let Some((to, message)) = self.mail.pop_front() {
                self.handle(to, Input::Message { from: NodeId::new(2 - to as u64), message });
            }
            let next = self.nodes.iter().filter_map(Core::deadline).min().expect("they compare for ever");
            self.now = next.max(self.now + Duration::from_micros(100));
            (0..2).for_each(|at| self.handle(at, Input::Deadline));
        }
    }

    fn is_up(&self) -> bool {
        self.nodes.iter().map(Node::anti_entropy).all(|(anti_entropy, cx)| anti_entropy.can_compare(cx))
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn replicas_that_differ_in_300_000_keys_converge_in_short_turns() {
    let mut pair = Pair::new();
    pair.run_until(Pair::is_up);
    let key = Key::new(LATEST, Bytes::from_static(b"first"));
    let action = Action::Put { level: Level::ALL, value: Some(Bytes::new()), context: Context::default() };
    let operation = Operation { key, action, deadline: pair.now + Duration::from_secs(1), session: None };
    pair.handle(0, Input::Operate { id: OperationId(1), operation });
    pair.run_until(|pair| pair.disks.iter().all(|disk| disk.records.len() == 1));
    let record = pair.disks[0].records.values().next().cloned().expect("it was written");
    let record = record.slice(..record.len() - crate::types::record::SUFFIX_BYTES);
    // A third of the keys are on both disks.
    for at in 0..450_000_u32 {
        let key = Bytes::copy_from_slice(&at.to_le_bytes());
        for disk in (0..2).filter(|disk| at % 3 != *disk) {
            pair.disks[disk as usize].records.insert(key.clone(), record.clone());
        }
    }
    pair.steps = (0, 0);
    pair.start();
    pair.run_until(|pair| pair.disks.iter().all(|disk| disk.records.len() == 450_001));
    let (most, all) = pair.steps;
    let told = |event: &&Event| matches!(event, Event::Compared { ours: 150_000, theirs: 150_000, .. });
    let count = pair.events.iter().filter(told).count();
    assert!((1..=2).contains(&count), "{count} comparisons, where one of each node finds them all");
    println!("at most {most} steps a turn of {all}");
    assert!(all > 300_000 * Steps::ITEM, "{all} steps can't have been all");
    assert!(most < STEPS_MAX * 2, "{most} steps in one turn");
}
