//! Single-leader replication in simulation, and what its failovers lose.

mod chaos;
mod clocks;
#[cfg(feature = "driver")]
mod corruption;
mod deposed;
mod disks;
mod failovers;
#[cfg(feature = "driver")]
mod group;
#[cfg(feature = "driver")]
mod identity;
#[cfg(feature = "driver")]
mod links;
#[cfg(feature = "driver")]
mod migration;
#[cfg(feature = "driver")]
mod procedures;
mod promotions;
#[cfg(feature = "driver")]
mod reads;
#[cfg(feature = "redb")]
mod redb_files;
#[cfg(feature = "driver")]
mod restores;
mod transfers;

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{BootId, NodeId, Outcome, Time};
use quorate_sim::check::{Call, Value};
use quorate_sim::links::{Partition, PartitionKind};
use quorate_sim::{Run, Seeds, Violation, World};
use quorate_single_leader::protocol::{
    Input, Message, Node, Output, RECORDS, Recovered, Reply, Request, RequestId,
};
use quorate_single_leader::{Change, Config, Error, Event, Mark, Status};
use quorate_storage::{SimulatedStorage, Storage};

use crate::world::{Book, Effect, Happening, Host, Machine};

fn encoded(message: &Message) -> Vec<u8> {
    let (head, slices) = message.encode();
    [vec![head], slices].concat().concat()
}

impl Machine for Node {
    crate::world::alike_in_both_cores!();

    fn input(happening: Happening<Self>) -> Input {
        match happening {
            Happening::Message(from, message) => Input::Message { from, message },
            Happening::Finished(finished) => Input::Finished(finished),
            Happening::Request(id, request, deadline) => {
                Input::Request { id: RequestId(id), request, deadline }
            }
            Happening::Wall(_) | Happening::Passed => Input::Deadline,
        }
    }

    fn carried(message: &Self::Message) -> Self::Message {
        Message::decode(encoded(message).into()).expect("an encoded message decodes")
    }

    fn leads(&self) -> bool {
        self.status().leads
    }

    /// Records the writes and linearizable reads of one key.
    fn call(request: &Request) -> Option<Call> {
        let number = |value: &Bytes| String::from_utf8_lossy(value).parse::<i64>().expect("a number");
        match request {
            Request::Write { changes, .. } if changes[0].key == REGISTER => {
                Some(Call::Write(changes[0].value.as_ref().map_or(Value::Nil, |value| number(value).into())))
            }
            Request::Read { keys, freshness }
                if keys[0] == REGISTER && freshness.within == Some(Duration::ZERO) =>
            {
                Some(Call::Read)
            }
            _ => None,
        }
    }

    fn output(reply: &Result<Reply, Error>) -> Result<Value, Outcome> {
        match reply {
            Ok(Reply::Read { values, .. }) => {
                let number = |value: &Bytes| String::from_utf8_lossy(value).parse::<i64>().expect("a number");
                Ok(values[0].as_ref().map_or(Value::Nil, |value| number(value).into()))
            }
            Ok(_) => Ok(Value::Nil),
            Err(error) => Err(error.outcome()),
        }
    }
}

const REGISTER: &str = "register";

type Cluster = World<Host<Node>>;

fn cluster(
    run: &mut Run,
    nodes: u64,
    book: &Book<Node>,
    config: impl Fn(&mut Config) + 'static,
) -> Result<Cluster, Violation> {
    let book = Rc::clone(book);
    let mut world = World::new(&mut run.swarm, &run.trace, move |start| {
        let mut own = Config::new(start.node, 1..=nodes);
        // A node that has lost its disk joins instead of bootstrapping.
        if start.life == 0 {
            own = own.founded_by(1);
        }
        config(&mut own);
        Ok(Host::start(start, &own, &book))
    });
    (1..=nodes).try_for_each(|node| world.add(node))?;
    Ok(world)
}

fn put(key: impl ToString) -> Request {
    let key = key.to_string();
    Request::Write { changes: vec![Change::put(key.clone(), key)], acknowledge: None }
}

/// The keys of the acknowledged writes, with their log positions.
fn acknowledged(book: &Book<Node>) -> BTreeMap<Bytes, Mark> {
    let book = book.borrow();
    let written = book.replies.iter().filter_map(|(_, request, reply, _)| match (request, reply) {
        (Request::Write { changes, .. }, Ok(Reply::Written(mark))) => Some((changes[0].key.clone(), *mark)),
        _ => None,
    });
    written.collect()
}

/// A node's stored records.
fn records(world: &Cluster, node: u64) -> BTreeMap<Bytes, Bytes> {
    let storage = &world.node(NodeId::new(node)).expect("it exists").storage;
    let scanned = storage.scan(RECORDS, &[], usize::MAX);
    scanned.expect("readable storage").records.into_iter().collect()
}

fn status(world: &Cluster, node: u64) -> Status {
    world.node(NodeId::new(node)).expect("it exists").core.status()
}

fn is_even(world: &Cluster, nodes: u64) -> bool {
    let all: Vec<_> = (1..=nodes).map(|node| status(world, node)).collect();
    world.alive().count() as u64 == nodes
        && all.iter().filter(|status| status.leads).count() == 1
        && all.iter().all(|status| status.is_full && status.last == all[0].last)
}

/// Whether exactly one node is the leader, in the latest epoch that any node knows.
fn has_leader(world: &Cluster) -> bool {
    let all: Vec<_> = world.alive().map(|(_, host)| host.core.status()).collect();
    let latest = all.iter().map(|status| status.epoch).max();
    let mut leaders = all.iter().filter(|status| status.leads);
    leaders.next().is_some_and(|leader| Some(leader.epoch) == latest) && leaders.next().is_none()
}

/// Partitions these nodes from all others.
fn apart(nodes: &[u64]) -> Partition {
    let pairs = (1..=3).flat_map(|one| (1..=3).map(move |other| (one, other)));
    let between = pairs.filter(|(one, other)| nodes.contains(one) != nodes.contains(other));
    let cuts = between.map(|(one, other)| (NodeId::new(one), NodeId::new(other))).collect();
    Partition { kind: PartitionKind::Halves, cuts }
}

fn lost(world: &Cluster, node: u64, acknowledged: &BTreeMap<Bytes, Mark>) -> usize {
    let records = records(world, node);
    acknowledged.keys().filter(|key| !records.contains_key(*key)).count()
}

fn seeds(default: std::ops::Range<u64>) -> Seeds {
    Seeds::from_env(default, "cargo test --release -p quorate-single-leader --test integration groups::")
        .expect("readable variables")
}
