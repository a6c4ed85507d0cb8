//! Places 21-byte keys on nodes, beside pingora-ketama, hashring, consistent_hash and anchorhash in the same run, in
//! turns, and beside the hash alone, which nothing that hashes a key can pass.
//!
//! CPU time a key, with the keys one after the other as a router sees them, so that independent lookups overlap.
//! pingora-ketama's second version sorts on several threads, and all of them count; building is also timed by the wall.
//! Rings have 160 points a node. The generic peers get the fastest hasher there is for these keys; anchorhash also
//! runs with its default one. In the environment, `TURNS` changes how long it runs and `ONLY` picks the rows
//! whose name contains it.

use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::hint::black_box;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use cpu_time::{ProcessTime, ThreadTime};
use quorate_benches::{Better, Row, median};
use quorate_ring::compat::{NginxRing, Server};
use quorate_ring::{
    Anchor, Bounded, Jump, KeyHash, Location, Maglev, NodeId, Placement, Rendezvous, Replicas, Ring,
    RingConfig, Slots,
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

type Key = [u8; 21];

/// One contender: does all the keys once and returns nanoseconds of CPU time a key.
type Lap<'a> = Box<dyn FnMut(&[Key]) -> f64 + 'a>;

/// A one-shot xxh3 for peers that take a std hasher.
#[derive(Default, Clone, Copy)]
struct Fast(u64);

impl Hasher for Fast {
    fn finish(&self) -> u64 {
        self.0
    }
    fn write(&mut self, bytes: &[u8]) {
        self.0 = xxh3_64_with_seed(bytes, self.0);
    }
    fn write_usize(&mut self, number: usize) {
        self.0 = self.0.wrapping_add(number as u64);
    }
}

type FastBuilder = BuildHasherDefault<Fast>;

struct FastRing;

impl consistent_hash::RingHash for FastRing {
    fn hash_item<T: Hash>(&self, item: &T) -> u64 {
        let mut hasher = Fast::default();
        item.hash(&mut hasher);
        hasher.finish()
    }
}

fn address(node: u32) -> SocketAddr {
    (Ipv4Addr::from(0x0a00_0000 + node), 8080).into()
}

fn ids(nodes: u32) -> impl Iterator<Item = NodeId> {
    (1..=u64::from(nodes)).map(NodeId::new)
}

fn keys(count: usize) -> Vec<Key> {
    (0..count)
        .map(|number| {
            let mut key = *b"user:0000000000000000";
            key[5..].copy_from_slice(format!("{:016}", number * 7919).as_bytes());
            key
        })
        .collect()
}

/// Times a lookup over all keys, after one round that brings the contender back into the caches.
#[inline(never)]
fn lap<T>(keys: &[Key], mut lookup: impl FnMut(&Key) -> T) -> f64 {
    let mut start = ThreadTime::now();
    // One place of call for both rounds: with two, the hash alone is inlined and the longer lookups are not.
    for _ in 0..black_box(2) {
        start = ThreadTime::now();
        for key in keys {
            black_box(lookup(black_box(key)));
        }
    }
    start.elapsed().as_nanos() as f64 / keys.len() as f64
}

fn boxed<'a, T: 'a>(mut lookup: impl FnMut(&Key) -> T + 'a) -> Lap<'a> {
    Box::new(move |keys| lap(keys, &mut lookup))
}

/// The medians of all contenders, in turns; each turn another one starts.
fn race(laps: &mut [Lap<'_>], keys: &[Key]) -> Vec<f64> {
    let turns = setting("TURNS", 15).max(5);
    let mut figures = vec![Vec::new(); laps.len()];
    for round in 0..turns {
        for step in 0..laps.len() {
            let at = (round + step) % laps.len();
            figures[at].push(laps[at](keys));
        }
    }
    figures.into_iter().map(median).collect()
}

/// What a build took, in microseconds each.
#[derive(Clone, Copy)]
struct Took {
    /// CPU time of the thread that called.
    thread: f64,
    /// CPU time of all threads.
    process: f64,
    wall: f64,
}

/// Times a whole build, `repeats` at a time.
#[expect(clippy::disallowed_methods, reason = "a bench measures real time")]
fn built<T>(repeats: usize, mut build: impl FnMut() -> T) -> Took {
    let (thread, process, wall) = (ThreadTime::now(), ProcessTime::now(), Instant::now());
    for _ in 0..repeats {
        black_box(build());
    }
    let each = |time: Duration| time.as_nanos() as f64 / 1e3 / repeats as f64;
    Took { thread: each(thread.elapsed()), process: each(process.elapsed()), wall: each(wall.elapsed()) }
}

fn setting(name: &str, default: usize) -> usize {
    std::env::var(name).ok().and_then(|value| value.parse().ok()).unwrap_or(default)
}

fn print(name: String, ours: f64, peer: f64, peer_name: &'static str, unit: &'static str, goal: f64) {
    println!("{}", Row { name, ours, peer, peer_name, unit, better: Better::Lower, goal });
}

fn wanted(name: &str) -> bool {
    std::env::var("ONLY").map_or(true, |only| name.contains(&only))
}

type Failure = Box<dyn std::error::Error>;

fn main() -> Result<(), Failure> {
    let keys = keys(KEYS);
    for nodes in [10, 100, 1_000, 10_000] {
        ring(nodes, &keys)?;
        rendezvous(nodes, &keys)?;
        anchor(nodes, &keys)?;
        others(nodes, &keys)?;
        replicas(nodes, &keys)?;
    }
    movements(10)?;
    movements(100)?;
    builds()?;
    runs()
}

fn ring(nodes: u32, keys: &[Key]) -> Result<(), Failure> {
    if !wanted("ring/lookup") {
        return Ok(());
    }
    let ring = Ring::new(ids(nodes))?;
    let buckets: Vec<_> = (0..nodes).map(|node| pingora_ketama::Bucket::new(address(node), 1)).collect();
    let second = pingora_ketama::Version::V2 { point_multiple: 160 };
    let v1 = pingora_ketama::Continuum::new(&buckets);
    let v2 = pingora_ketama::Continuum::new_with_version(&buckets, second);
    let mut hashring = hashring::HashRing::with_hasher(FastBuilder::default());
    hashring.batch_add((0..nodes).flat_map(|node| (0..160u32).map(move |point| (node, point))).collect());
    let statics = consistent_hash::StaticHashRing::new(
        FastRing,
        (0..nodes).map(|node| consistent_hash::Node::new(node).quantity(160)),
    );
    let compatible = NginxRing::new((0..nodes).map(|node| {
        let address = address(node);
        Server::new(NodeId::new(u64::from(node)), address.ip().to_string(), address.port())
    }))?;
    // With many nodes some points are equal, and whose they are then is open in pingora's.
    for key in keys.iter().take(if nodes > 100 { 0 } else { 10_000 }) {
        let theirs = v1.node(key);
        let ours = compatible.owner(key).map(|node| address(node.get() as u32));
        assert_eq!(ours, theirs, "the compatible ring places as pingora does");
    }
    let mut laps = [
        boxed(|key| ring.owner(key)),
        boxed(|key| v1.node(key)),
        boxed(|key| v2.node(key)),
        boxed(|key| hashring.get(key).copied()),
        boxed(|key| statics.calc_candidates(key).next().map(|node| node.key)),
        boxed(|key| KeyHash::of(key)),
        boxed(|key| compatible.owner(key)),
    ];
    let figures = race(&mut laps, keys);
    let goal = if nodes < 10_000 { 4.5 } else { 8.0 };
    let limits = match nodes {
        10 => 2.5,
        100 => 3.0,
        1_000 => 5.0,
        _ => 20.0,
    };
    let name = || format!("ring/lookup/nodes={nodes}");
    print(name(), figures[0], figures[1], "pingora-ketama-0.9.1-v1", "ns_cpu/op", goal);
    print(name(), figures[0], figures[2], "pingora-ketama-0.9.1-v2", "ns_cpu/op", goal);
    print(name(), figures[0], figures[3], "hashring-0.3.6", "ns_cpu/op", 1.0);
    print(name(), figures[0], figures[4], "consistent_hash-0.1.4", "ns_cpu/op", 1.0);
    print(name(), figures[0], figures[5], "hash-only-limit", "ns_cpu/op", 1.0 / limits);
    let compatible = format!("ring/lookup/compat_nginx/nodes={nodes}");
    print(compatible, figures[6], figures[1], "pingora-ketama-0.9.1-v1", "ns_cpu/op", 1.0);
    Ok(())
}

fn rendezvous(nodes: u32, keys: &[Key]) -> Result<(), Failure> {
    if !wanted("ring/rendezvous") || nodes > 1_000 {
        return Ok(());
    }
    let even = Rendezvous::new(ids(nodes))?;
    let weighted = Rendezvous::new((1..=u64::from(nodes)).map(|id| (id, 100 + id as u32 % 3)))?;
    let mut laps =
        [boxed(|key| even.owner(key)), boxed(|key| KeyHash::of(key)), boxed(|key| weighted.owner(key))];
    let figures = race(&mut laps, keys);
    let goal = match nodes {
        10 => 4.5,
        100 => 9.5,
        _ => 75.0,
    };
    let limit = "hash-only-limit";
    print(format!("ring/rendezvous/nodes={nodes}"), figures[0], figures[1], limit, "ns_cpu/op", 1.0 / goal);
    let name = format!("ring/rendezvous/weighted/nodes={nodes}");
    print(name, figures[2], figures[1], limit, "ns_cpu/op", 0.0);
    Ok(())
}

fn anchor(nodes: u32, keys: &[Key]) -> Result<(), Failure> {
    if !wanted("ring/anchor") {
        return Ok(());
    }
    let anchor = Anchor::new(nodes * 2, ids(nodes))?;
    let capacity = u16::try_from(nodes * 2)?;
    let fast: anchorhash::AnchorHash<&[u8], u32, FastBuilder> =
        anchorhash::Builder::with_hasher(FastBuilder::default()).with_resources(0..nodes).build(capacity);
    let default: anchorhash::AnchorHash<&[u8], u32, _> =
        anchorhash::Builder::default().with_resources(0..nodes).build(capacity);
    let mut laps = [
        boxed(|key| anchor.owner(key)),
        boxed(|key| fast.get_resource(key.as_slice()).copied()),
        boxed(|key| default.get_resource(key.as_slice()).copied()),
        boxed(|key| KeyHash::of(key)),
    ];
    let figures = race(&mut laps, keys);
    let name = || format!("ring/anchor/nodes={nodes}");
    print(name(), figures[0], figures[1], "anchorhash-0.2.2-xxh3", "ns_cpu/op", 1.5);
    print(name(), figures[0], figures[2], "anchorhash-0.2.2", "ns_cpu/op", 1.5);
    print(name(), figures[0], figures[3], "hash-only-limit", "ns_cpu/op", 0.0);
    Ok(())
}

fn others(nodes: u32, keys: &[Key]) -> Result<(), Failure> {
    if !wanted("ring/others") {
        return Ok(());
    }
    let (maglev, jump) = (Maglev::new(ids(nodes))?, Jump::new(nodes)?);
    let slots = Slots::new(16_384, ids(nodes))?;
    if nodes <= 1_000 {
        let even = Ring::with_config(RingConfig::EVEN, ids(nodes))?;
        let figures = race(&mut [boxed(|key| even.owner(key)), boxed(|key| KeyHash::of(key))], keys);
        print(
            format!("ring/others/even/nodes={nodes}"),
            figures[0],
            figures[1],
            "hash-only-limit",
            "ns_cpu/op",
            0.0,
        );
    }
    let mut laps = [
        boxed(|key| maglev.owner(key)),
        boxed(|key| jump.owner(key)),
        boxed(|key| KeyHash::of(key)),
        boxed(|key| slots.owner(key)),
    ];
    let figures = race(&mut laps, keys);
    let limit = "hash-only-limit";
    print(format!("ring/others/maglev/nodes={nodes}"), figures[0], figures[2], limit, "ns_cpu/op", 0.0);
    print(format!("ring/others/jump/nodes={nodes}"), figures[1], figures[2], limit, "ns_cpu/op", 0.0);
    print(format!("ring/others/slots/nodes={nodes}"), figures[3], figures[2], limit, "ns_cpu/op", 0.0);
    Ok(())
}

/// Three distinct nodes for a key, and a node with room.
fn replicas(nodes: u32, keys: &[Key]) -> Result<(), Failure> {
    if !wanted("ring/replicas") {
        return Ok(());
    }
    let ring = Ring::new(ids(nodes))?;
    let places = ids(nodes).map(|id| {
        let (zone, rack) = (id.get() % 3, id.get() / 3 % 3);
        (id, Location::new(format!("zone {zone}"), format!("rack {rack}")))
    });
    let spread = Replicas::new(ring.clone(), places)?;
    let slots = Slots::with_copies(16_384, 3, ids(nodes))?;
    let bounded = Bounded::new(ring.clone(), 250)?;
    let statics = consistent_hash::StaticHashRing::new(
        FastRing,
        (0..nodes).map(|node| consistent_hash::Node::new(node).quantity(160)),
    );
    // Into one list, as a router would keep it.
    fn three(placement: &impl Placement, key: &Key, owners: &mut Vec<NodeId>) -> Option<NodeId> {
        owners.clear();
        placement.owners_into(key, 3, owners);
        owners.last().copied()
    }
    let (mut first, mut second, mut third) = (Vec::new(), Vec::new(), Vec::new());
    let mut laps = [
        boxed(|key| three(&ring, key, &mut first)),
        boxed(|key| three(&spread, key, &mut second)),
        boxed(|key| three(&slots, key, &mut third)),
        boxed(|key| bounded.hold(key).map(|held| held.node())),
        boxed(|key| statics.calc_candidates(key).take(3).last().map(|node| node.key)),
        boxed(|key| ring.owner(key)),
    ];
    let figures = race(&mut laps, keys);
    let name = |what: &str| format!("ring/replicas/{what}/nodes={nodes}");
    print(name("three"), figures[0], figures[4], "consistent_hash-0.1.4", "ns_cpu/op", 1.0);
    print(name("three_in_zones"), figures[1], figures[4], "consistent_hash-0.1.4", "ns_cpu/op", 0.0);
    print(name("three_of_slots"), figures[2], figures[4], "consistent_hash-0.1.4", "ns_cpu/op", 1.0);
    print(name("hold"), figures[3], figures[5], "own-owner", "ns_cpu/op", 0.0);
    Ok(())
}

/// By how much the keys that move, of a million, differ from the ideal share. Leaving undoes joining, so it moves the same.
fn movements(nodes: u32) -> Result<(), Failure> {
    if !wanted("ring/movement") {
        return Ok(());
    }
    let join = |ring: &Ring, id| ring.with(id);
    movement("ring/points=160", &Ring::new(ids(nodes))?, join)?;
    movement("ring/even", &Ring::with_config(RingConfig::EVEN, ids(nodes))?, join)?;
    movement("rendezvous", &Rendezvous::new(ids(nodes))?, |before, id| before.with(id))?;
    movement("anchor", &Anchor::new(nodes * 2, ids(nodes))?, |before, id| {
        let mut after = before.clone();
        after.add(id).map(|_| after)
    })
}

/// Of [`JOINS`] nodes, each of which joins `before` alone: how far off their mean is, and the worst of them.
fn movement<P: Placement>(
    what: &str,
    before: &P,
    join: impl Fn(&P, NodeId) -> Result<P, quorate_ring::Error>,
) -> Result<(), Failure> {
    let (keys, nodes) = (keys(1_000_000), before.len());
    let ideal = keys.len() as f64 / (nodes + 1) as f64;
    let mut percents = Vec::new();
    for id in (nodes as u64 + 1..).take(JOINS).map(NodeId::new) {
        let after = join(before, id)?;
        let moved = keys.iter().filter(|key| before.owner(*key) != after.owner(*key));
        let moved = moved.inspect(|key| assert_eq!(after.owner(*key), Some(id), "keys move to who joins"));
        percents.push((moved.count() as f64 / ideal - 1.0) * 100.0);
    }
    let bias = (percents.iter().sum::<f64>() / JOINS as f64).abs();
    let worst = percents.into_iter().map(f64::abs).fold(0.0, f64::max);
    for (which, percent) in [("bias", bias), ("worst", worst)] {
        print(format!("ring/movement/{what}/{which}/nodes={nodes}"), percent, 5.0, "bar", "percent_off", 1.0);
    }
    Ok(())
}

fn builds() -> Result<(), Failure> {
    if !wanted("ring/build") {
        return Ok(());
    }
    let turns = setting("TURNS", 15).max(5);
    for nodes in [100, 1_000, 10_000] {
        let repeats = (2_000 / nodes as usize).max(1);
        let ring = Ring::new(ids(nodes))?;
        let buckets: Vec<_> = (0..nodes).map(|node| pingora_ketama::Bucket::new(address(node), 1)).collect();
        let second = pingora_ketama::Version::V2 { point_multiple: 160 };
        let mut figures = [Vec::new(), Vec::new(), Vec::new(), Vec::new(), Vec::new()];
        for _ in 0..turns {
            figures[0].push(built(repeats, || Ring::new(ids(nodes))));
            figures[1].push(built(repeats, || pingora_ketama::Continuum::new(&buckets)));
            figures[2].push(built(repeats, || pingora_ketama::Continuum::new_with_version(&buckets, second)));
            figures[3].push(built(repeats, || ring.with(u64::from(nodes) + 1)));
            figures[4].push(built(repeats, || ring.without(NodeId::new(u64::from(nodes) / 2))));
        }
        let of = |figures: &[Took], time: fn(&Took) -> f64| median(figures.iter().map(time).collect());
        // Ours has no other thread, whose time the process's would include if a peer's still turned idle.
        let [build, v1, add, remove] = [0, 1, 3, 4].map(|at| of(&figures[at], |took| took.thread));
        let v2 = of(&figures[2], |took| took.process);
        let name = |what: &str| format!("ring/build{what}/nodes={nodes}");
        print(name(""), build, v2, "pingora-ketama-0.9.1-v2", "us_cpu/op", 1.0);
        print(name(""), build, v1, "pingora-ketama-0.9.1-v1", "us_cpu/op", 1.0);
        let [build_wall, v2_wall] = [0, 2].map(|at| of(&figures[at], |took| took.wall));
        print(name("/wall"), build_wall, v2_wall, "pingora-ketama-0.9.1-v2", "us_wall/op", 1.0);
        print(name("/add_one"), add, build, "own-build", "us_cpu/op", 3.0);
        print(name("/remove_one"), remove, build, "own-build", "us_cpu/op", 3.0);
        let bytes = ring.memory() as f64 / ring.points().len() as f64;
        print(name("/memory"), bytes, 16.0, "bar", "bytes/point", 1.0);
    }
    Ok(())
}

/// Sixteen nodes that join one after the other, beside building each of these rings: some of the updates find as many lines as
/// they need, and others have to cut the ring anew.
fn runs() -> Result<(), Failure> {
    if !wanted("ring/build/run") {
        return Ok(());
    }
    for nodes in [10, 100, 1_000] {
        let repeats = (200 / nodes as usize).max(1);
        let ring = Ring::new(ids(nodes))?;
        let joins = u64::from(nodes) + 1..=u64::from(nodes) + 16;
        let mut figures = [Vec::new(), Vec::new()];
        for _ in 0..setting("TURNS", 15).max(5) {
            let updated = built(repeats, || joins.clone().try_fold(ring.clone(), |ring, id| ring.with(id)));
            let anew = built(repeats, || joins.clone().map(|last| Ring::new(1..=last)).collect::<Vec<_>>());
            figures[0].push(updated.thread);
            figures[1].push(anew.thread);
        }
        let [updated, anew] = figures.map(median);
        print(format!("ring/build/run/nodes={nodes}"), updated, anew, "own-build", "us_cpu/op", 3.0);
    }
    Ok(())
}

/// More than the first levels of cache hold, and more branches than a predictor can learn by heart.
const KEYS: usize = 1 << 16;
const JOINS: usize = 32;
