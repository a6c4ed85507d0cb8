//! Placement of 21-byte keys versus pingora-ketama, hashring, consistent_hash and anchorhash.
//! `hash-only-limit` only hashes the key, which is the lower bound for any placement.
//!
//! Times are CPU time per key, with keys looked up back to back so that independent lookups overlap. Rings
//! have 160 virtual nodes per node. Generic peers use the fastest hasher for these keys; anchorhash also runs
//! with its default. pingora-ketama's version 2 sorts on several threads, so its builds count all threads and
//! are also timed by wall clock.
//!
//! `cargo bench -p quorate-benches --bench ring -- lookup` runs the groups whose name contains `lookup`.

use std::hash::{BuildHasherDefault, Hash, Hasher};
use std::hint::black_box;
use std::net::{Ipv4Addr, SocketAddr};

use quorate_benches::{Micros, alternate, cpu_nanos, measure, median, medians, selected, versus};
use quorate_ring::compat::{NginxRing, Server};
use quorate_ring::hashing::KeyHash;
use quorate_ring::{
    Anchor, Bounded, Jump, Location, Maglev, NodeId, Placement, Rendezvous, Replicas, Ring, RingConfig, Slots,
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

type Key = [u8; 21];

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
    let mut nanos = 0.0;
    // One call site for both rounds: with two, only the shortest lookups are inlined.
    for _ in 0..black_box(2) {
        nanos = cpu_nanos(1, |_| keys.iter().for_each(|key| _ = black_box(lookup(black_box(key)))));
    }
    nanos / keys.len() as f64
}

/// Times `build`, called `repeats` times in a row.
fn built<T>(repeats: usize, mut build: impl FnMut() -> T) -> Micros {
    Micros::per_operation(repeats, || (0..repeats).for_each(|_| _ = black_box(build())))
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
    if !selected("ring/lookup") {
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
    let figures = medians(
        TURNS,
        [
            &mut || lap(keys, |key| ring.owner(key)),
            &mut || lap(keys, |key| v1.node(key)),
            &mut || lap(keys, |key| v2.node(key)),
            &mut || lap(keys, |key| hashring.get(key).copied()),
            &mut || lap(keys, |key| statics.calc_candidates(key).next().map(|node| node.key)),
            &mut || lap(keys, |key| KeyHash::of(key)),
            &mut || lap(keys, |key| compatible.owner(key)),
        ],
    );
    let name = format!("ring/lookup/nodes={nodes}");
    versus(&name, figures[0], figures[1], "pingora-ketama-0.9.1-v1", "ns_cpu/op");
    versus(&name, figures[0], figures[2], "pingora-ketama-0.9.1-v2", "ns_cpu/op");
    versus(&name, figures[0], figures[3], "hashring-0.3.6", "ns_cpu/op");
    versus(&name, figures[0], figures[4], "consistent_hash-0.1.4", "ns_cpu/op");
    versus(&name, figures[0], figures[5], "hash-only-limit", "ns_cpu/op");
    let compatible = format!("ring/lookup/compat_nginx/nodes={nodes}");
    versus(&compatible, figures[6], figures[1], "pingora-ketama-0.9.1-v1", "ns_cpu/op");
    Ok(())
}

fn rendezvous(nodes: u32, keys: &[Key]) -> Result<(), Failure> {
    if !selected("ring/rendezvous") || nodes > 1_000 {
        return Ok(());
    }
    let even = Rendezvous::new(ids(nodes))?;
    let weighted = Rendezvous::new((1..=u64::from(nodes)).map(|id| (id, 100 + id as u32 % 3)))?;
    let figures = medians(
        TURNS,
        [&mut || lap(keys, |key| even.owner(key)), &mut || lap(keys, |key| KeyHash::of(key)), &mut || {
            lap(keys, |key| weighted.owner(key))
        }],
    );
    let limit = "hash-only-limit";
    versus(&format!("ring/rendezvous/nodes={nodes}"), figures[0], figures[1], limit, "ns_cpu/op");
    let name = format!("ring/rendezvous/weighted/nodes={nodes}");
    versus(&name, figures[2], figures[1], limit, "ns_cpu/op");
    Ok(())
}

fn anchor(nodes: u32, keys: &[Key]) -> Result<(), Failure> {
    if !selected("ring/anchor") {
        return Ok(());
    }
    let anchor = Anchor::new(nodes * 2, ids(nodes))?;
    let capacity = u16::try_from(nodes * 2)?;
    let fast: anchorhash::AnchorHash<&[u8], u32, FastBuilder> =
        anchorhash::Builder::with_hasher(FastBuilder::default()).with_resources(0..nodes).build(capacity);
    let default: anchorhash::AnchorHash<&[u8], u32, _> =
        anchorhash::Builder::default().with_resources(0..nodes).build(capacity);
    let figures = medians(
        TURNS,
        [
            &mut || lap(keys, |key| anchor.owner(key)),
            &mut || lap(keys, |key| fast.get_resource(key.as_slice()).copied()),
            &mut || lap(keys, |key| default.get_resource(key.as_slice()).copied()),
            &mut || lap(keys, |key| KeyHash::of(key)),
        ],
    );
    let name = format!("ring/anchor/nodes={nodes}");
    versus(&name, figures[0], figures[1], "anchorhash-0.2.2-xxh3", "ns_cpu/op");
    versus(&name, figures[0], figures[2], "anchorhash-0.2.2", "ns_cpu/op");
    versus(&name, figures[0], figures[3], "hash-only-limit", "ns_cpu/op");
    Ok(())
}

fn others(nodes: u32, keys: &[Key]) -> Result<(), Failure> {
    if !selected("ring/others") {
        return Ok(());
    }
    let (maglev, jump) = (Maglev::new(ids(nodes))?, Jump::new(nodes)?);
    let slots = Slots::new(16_384, ids(nodes))?;
    if nodes <= 1_000 {
        let even = Ring::with_config(RingConfig::EVEN, ids(nodes))?;
        let figures = medians(
            TURNS,
            [&mut || lap(keys, |key| even.owner(key)), &mut || lap(keys, |key| KeyHash::of(key))],
        );
        versus(
            &format!("ring/others/even/nodes={nodes}"),
            figures[0],
            figures[1],
            "hash-only-limit",
            "ns_cpu/op",
        );
    }
    let figures = medians(
        TURNS,
        [
            &mut || lap(keys, |key| maglev.owner(key)),
            &mut || lap(keys, |key| jump.owner(key)),
            &mut || lap(keys, |key| KeyHash::of(key)),
            &mut || lap(keys, |key| slots.owner(key)),
        ],
    );
    let limit = "hash-only-limit";
    versus(&format!("ring/others/maglev/nodes={nodes}"), figures[0], figures[2], limit, "ns_cpu/op");
    versus(&format!("ring/others/jump/nodes={nodes}"), figures[1], figures[2], limit, "ns_cpu/op");
    versus(&format!("ring/others/slots/nodes={nodes}"), figures[3], figures[2], limit, "ns_cpu/op");
    Ok(())
}

/// Three distinct nodes for a key, and a node with room.
fn replicas(nodes: u32, keys: &[Key]) -> Result<(), Failure> {
    if !selected("ring/replicas") {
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
    let figures = medians(
        TURNS,
        [
            &mut || lap(keys, |key| three(&ring, key, &mut first)),
            &mut || lap(keys, |key| three(&spread, key, &mut second)),
            &mut || lap(keys, |key| three(&slots, key, &mut third)),
            &mut || lap(keys, |key| bounded.hold(key).map(|held| held.node())),
            &mut || lap(keys, |key| statics.calc_candidates(key).take(3).last().map(|node| node.key)),
            &mut || lap(keys, |key| ring.owner(key)),
        ],
    );
    let name = |what: &str| format!("ring/replicas/{what}/nodes={nodes}");
    versus(&name("three"), figures[0], figures[4], "consistent_hash-0.1.4", "ns_cpu/op");
    versus(&name("three_in_zones"), figures[1], figures[4], "consistent_hash-0.1.4", "ns_cpu/op");
    versus(&name("three_of_slots"), figures[2], figures[4], "consistent_hash-0.1.4", "ns_cpu/op");
    versus(&name("hold"), figures[3], figures[5], "own-owner", "ns_cpu/op");
    Ok(())
}

/// By how much the keys that move, of a million, differ from the ideal share. Leaving undoes joining, so it
/// moves the same.
fn movements(nodes: u32) -> Result<(), Failure> {
    if !selected("ring/movement") {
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
        measure(&format!("ring/movement/{what}/{which}/nodes={nodes}"), percent, "percent_off");
    }
    Ok(())
}

fn builds() -> Result<(), Failure> {
    if !selected("ring/build") {
        return Ok(());
    }
    for nodes in [100, 1_000, 10_000] {
        let repeats = (2_000 / nodes as usize).max(1);
        let ring = Ring::new(ids(nodes))?;
        let buckets: Vec<_> = (0..nodes).map(|node| pingora_ketama::Bucket::new(address(node), 1)).collect();
        let second = pingora_ketama::Version::V2 { point_multiple: 160 };
        let figures = alternate(
            TURNS,
            [
                &mut || built(repeats, || Ring::new(ids(nodes))),
                &mut || built(repeats, || pingora_ketama::Continuum::new(&buckets)),
                &mut || built(repeats, || pingora_ketama::Continuum::new_with_version(&buckets, second)),
                &mut || built(repeats, || ring.with(u64::from(nodes) + 1)),
                &mut || built(repeats, || ring.without(NodeId::new(u64::from(nodes) / 2))),
            ],
        );
        let of = |figures: &[Micros], time: fn(&Micros) -> f64| median(figures.iter().map(time));
        // Ours has no other thread, whose time the process's would include if a peer's still turned idle.
        let [build, v1, add, remove] = [0, 1, 3, 4].map(|at| of(&figures[at], |took| took.thread));
        let v2 = of(&figures[2], |took| took.process);
        let name = |what: &str| format!("ring/build{what}/nodes={nodes}");
        versus(&name(""), build, v2, "pingora-ketama-0.9.1-v2", "us_cpu/op");
        versus(&name(""), build, v1, "pingora-ketama-0.9.1-v1", "us_cpu/op");
        let [build_wall, v2_wall] = [0, 2].map(|at| of(&figures[at], |took| took.wall));
        versus(&name("/wall"), build_wall, v2_wall, "pingora-ketama-0.9.1-v2", "us_wall/op");
        versus(&name("/add_one"), add, build, "own-build", "us_cpu/op");
        versus(&name("/remove_one"), remove, build, "own-build", "us_cpu/op");
        let bytes = ring.memory() as f64 / ring.points().len() as f64;
        measure(&name("/memory"), bytes, "bytes/point");
    }
    Ok(())
}

/// Sixteen nodes that join one after the other, beside building each of these rings: some of the updates find
/// as many lines as they need, and others have to cut the ring anew.
fn runs() -> Result<(), Failure> {
    if !selected("ring/build/run") {
        return Ok(());
    }
    for nodes in [10, 100, 1_000] {
        let repeats = (200 / nodes as usize).max(1);
        let ring = Ring::new(ids(nodes))?;
        let joins = u64::from(nodes) + 1..=u64::from(nodes) + 16;
        let update = || joins.clone().try_fold(ring.clone(), |ring, id| ring.with(id));
        let rebuild = || joins.clone().map(|last| Ring::new(1..=last)).collect::<Vec<_>>();
        let [updated, anew] =
            medians(TURNS, [&mut || built(repeats, update).thread, &mut || built(repeats, rebuild).thread]);
        versus(&format!("ring/build/run/nodes={nodes}"), updated, anew, "own-build", "us_cpu/op");
    }
    Ok(())
}

/// More than the first levels of cache hold, and more branches than a predictor can learn by heart.
const KEYS: usize = 1 << 16;
const TURNS: usize = 15;
const JOINS: usize = 32;
