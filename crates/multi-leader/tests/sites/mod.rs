//! Multi-leader replication in simulation: rings, stars, meshes and lines converge under faults.

#[cfg(feature = "driver")]
mod backups;
mod bad_records;
mod bandwidth;
mod chaos;
mod clocks;
mod contexts;
mod corruption;
mod disks;
mod faults;
mod host;
mod links;
mod operator;
mod ordering;
#[cfg(feature = "driver")]
mod procedures;
mod removals;
mod restores;
mod wire;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use quorate_core::{BootId, NodeId, Time};
use quorate_multi_leader::protocol::{Input, Message, Node, Output, Recovered, Reply, Request, RequestId};
use quorate_multi_leader::{Config, Conflicts, Error, Event, Seen};
use quorate_sim::links::{Partition, PartitionKind};
use quorate_sim::{Run, Seeds, Violation, World};
use quorate_storage::{Key, KeyspaceId, SimulatedStorage, Storage, Write};

use self::host::{SiteHost, ask, run_for};
use crate::world::{Book, Effect, Happening, Machine};

impl Machine for Node {
    crate::world::alike_in_both_cores!();

    fn input(happening: Happening<Self>) -> Input {
        match happening {
            Happening::Message(from, message) => Input::Message { from, message },
            Happening::Finished(finished) => Input::Finished(finished),
            Happening::Request(id, request, _) => Input::Request { id: RequestId(id), request },
            Happening::Wall(wall) => Input::Wall(wall),
            Happening::Passed => Input::Deadline,
        }
    }

    fn carried(message: &Message) -> Message {
        Message::decode(message.encode()).expect("an encoded message decodes")
    }
}

type Sites = World<SiteHost>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Topology {
    Line,
    Ring,
    Star,
    Mesh,
}

impl std::fmt::Display for Topology {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{self:?}")
    }
}

impl Topology {
    fn are_linked(self, sites: u64, one: u64, other: u64) -> bool {
        let (least, most) = (one.min(other), one.max(other));
        match self {
            Self::Line => most - least == 1,
            Self::Ring => most - least == 1 || (least, most) == (1, sites),
            Self::Star => least == 1 && most > 1,
            Self::Mesh => least != most,
        }
    }

    fn links(self, sites: u64, site: u64) -> Config {
        let others = (1..=sites).filter(|other| *other != site && self.are_linked(sites, site, *other));
        others.fold(last_writer(site), Config::link)
    }
}

fn last_writer(site: u64) -> Config {
    Config::new(site).conflicts(Conflicts::LastWriter)
}

fn sites(
    run: &mut Run,
    count: u64,
    book: &Book<Node>,
    config: impl Fn(u64) -> Config + 'static,
) -> Result<Sites, Violation> {
    let (book, hardware) = (Rc::clone(book), Rc::default());
    let mut world = World::new(&mut run.swarm, &run.trace, move |start| {
        let config = config(start.node.get());
        Ok(SiteHost::start(start, &config, &book, &hardware))
    });
    (1..=count).try_for_each(|site| world.add(site))?;
    Ok(world)
}

fn put(key: &str, value: &str) -> Request {
    Request::Write { key: key.to_owned().into(), value: Some(value.to_owned().into()), seen: None }
}

fn delete(key: &str) -> Request {
    Request::Write { key: key.to_owned().into(), value: None, seen: None }
}

/// Reads the keys at a site, and omits the deleted ones.
fn view(
    world: &mut Sites,
    book: &Book<Node>,
    site: u64,
    keys: &BTreeSet<Bytes>,
) -> Result<BTreeMap<Bytes, Seen>, Violation> {
    let before = book.borrow().replies.len();
    for key in keys {
        ask(world, site, Request::Read { key: key.clone() });
    }
    world.demand("reads are answered", Duration::from_secs(10), |_| {
        book.borrow().replies.len() - before >= keys.len()
    })?;
    let book = book.borrow();
    let read = book.replies[before..].iter().filter_map(|(_, request, reply, _)| match (request, reply) {
        (Request::Read { key }, Ok(Reply::Read(seen))) => Some((key.clone(), Seen::clone(seen))),
        _ => None,
    });
    Ok(read.filter(|(_, seen)| seen.value.is_some()).collect())
}

fn written(book: &Book<Node>) -> BTreeSet<Bytes> {
    let book = book.borrow();
    let keys = book.replies.iter().filter_map(|(_, request, _, _)| match request {
        Request::Write { key, .. } => Some(key.clone()),
        Request::Read { .. } => None,
    });
    keys.collect()
}

/// A site's stored records, as bytes.
fn stored(world: &Sites, site: u64) -> usize {
    let storage = &world.node(NodeId::new(site)).expect("it exists").storage;
    storage.scan(KeyspaceId::new(0), &[], usize::MAX).expect("readable storage").records.len()
}

/// Whether each site has recently caught up with all its peers.
fn is_quiet(world: &Sites, count: u64) -> bool {
    world.alive().count() as u64 == count
        && world.alive().all(|(_, host)| {
            host.core.status().links.iter().all(|(_, lag)| lag.time < Duration::from_millis(2500))
        })
}

/// Runs until reads return the same at all sites.
fn converge(world: &mut Sites, book: &Book<Node>, count: u64) -> Result<BTreeMap<Bytes, Seen>, Violation> {
    let mut apart = String::new();
    for _ in 0..12 {
        run_for(world, Duration::from_secs(3))?;
        if !is_quiet(world, count) {
            apart = "sites are still replicating".to_owned();
            continue;
        }
        let keys = written(book);
        let first = view(world, book, 1, &keys)?;
        let differs = |site| -> Result<Option<String>, Violation> {
            let other = view(world, book, site, &keys)?;
            let key = keys.iter().find(|key| {
                first.get(*key).map(|seen| &seen.values) != other.get(*key).map(|seen| &seen.values)
            });
            Ok(key.map(|key| format!("{key:?}: {:?} at 1, {:?} at {site}", first.get(key), other.get(key))))
        };
        let mut differs = differs;
        match (2..=count).map(&mut differs).collect::<Result<Vec<_>, _>>()?.into_iter().flatten().next() {
            None => return Ok(first),
            Some(found) => apart = found,
        }
    }
    Err(Violation::new("sites converge", apart))
}

/// Runs until all sites agree, and returns their values as `key=value` words.
fn values(world: &mut Sites, book: &Book<Node>, count: u64) -> Result<String, Violation> {
    run_for(world, Duration::from_secs(5))?;
    let word =
        |(key, seen): (Bytes, Seen)| format!("{}={}", key.escape_ascii(), seen.values[0].escape_ascii());
    Ok(converge(world, book, count)?.into_iter().map(word).collect::<Vec<_>>().join(" "))
}

fn has_event(book: &Book<Node>, matches: impl Fn(&Event) -> bool) -> bool {
    book.borrow().events.iter().any(|(_, event)| matches(event))
}

/// Cuts links in both directions, and returns the fault's number.
fn cut(world: &mut Sites, links: &[(u64, u64)]) -> u64 {
    let both = links.iter().flat_map(|(one, other)| [(*one, *other), (*other, *one)]);
    let cuts = both.map(|(from, to)| (NodeId::new(from), NodeId::new(to))).collect();
    world.cut(Partition { kind: PartitionKind::ALL[0], cuts })
}

fn isolate(world: &mut Sites, site: u64) -> u64 {
    let links: Vec<_> = world.nodes().map(|other| (site, other.get())).collect();
    cut(world, &links)
}

fn seeds(default: std::ops::Range<u64>) -> Seeds {
    Seeds::from_env(default, "cargo test --release -p quorate-multi-leader --test integration sites::")
        .expect("readable variables")
}

/// Makes the record of a key unreadable, if the site has one.
fn rot(world: &Sites, site: u64, key: &str) {
    let Some(host) = world.node(NodeId::new(site)) else { return };
    let (mut storage, key) = (host.storage.clone(), Key::new(KeyspaceId::new(0), key.to_owned()));
    if storage.get(&key).expect("readable storage").is_some() {
        let write = Write::Record { key, record: Some(Bytes::from_static(b"rot")) };
        storage.write(&[write]).expect("memory storage does not fail");
    }
}
