//! The leaderless store, at `QUORUM`.

use std::cell::Cell;
use std::ops::Range;

use quorate::Cluster;
use quorate::replication::quorum::Level;
use quorate::replication::quorum::crdt::{Counter, Map, Set};
use quorate::replication::quorum::keyspace::{KeyRange, LastWriter};
use quorate_benches::{measure, median, resident_mib, setting};

use super::admin;
use super::calls::{
    Sample, VALUE_BYTES, at_random, eventually, for_each, generators, key, new_prefix, repeat, value,
};
use super::table::{Interface, Size, Table, is_selected, scales};
use crate::failover::Cluster as _;
use crate::load::CLIENTS;
use crate::node::services::{COUNTERS, KEYSPACE, KEYSPACES, MAPS, Order, SETS};
use crate::node::{Nodes, Service};

pub(super) async fn rows(interface: Interface) {
    let mut table = Table::new(interface, scales(), Quorum::start(interface));
    table.row("quorum/set_add", ("items", 200), set_add).await;
    table.row("quorum/map_insert", ("fields", 200), map_insert).await;
    table.row("quorum/counter", ("callers", 20), counter).await;
    table.row("quorum/typed_put", ("items", 10), typed_put).await;
    table.row("quorum/typed_get", ("items", 10), typed_get).await;
    drop(table);
    for scale in scales() {
        let mut table = Table::new(interface, vec![scale], async move {
            let quorum = Quorum::start(interface).await;
            quorum.fill(0..KEYS.1 * scale).await;
            quorum
        });
        table.row("quorum/scan", KEYS, scans).await;
        if interface == Interface::Remote {
            table.row("quorum/restore", KEYS, restore).await;
            table.row("quorum/restart", KEYS, restart).await;
        }
    }
    if interface == Interface::Remote {
        Table::fresh().row("quorum/fill", KEYS, fill).await;
        if is_selected("ops/quorum/growth") {
            growth().await;
        }
    }
}

struct Quorum {
    values: LastWriter,
    sets: Set,
    maps: Map,
    counters: Counter,
    _embedded: Option<Cluster>,
    nodes: Nodes,
}

impl Quorum {
    async fn start(interface: Interface) -> Self {
        let quorum = if interface == Interface::Embedded {
            let (nodes, cluster) = Nodes::embedded_service(Service::Leaderless).await;
            let store = cluster.quorum("quorum", KEYSPACES).await.expect("the store starts");
            Self {
                values: store.last_writer(KEYSPACE).expect("the store has it"),
                sets: store.set(SETS).expect("the store has it"),
                maps: store.map(MAPS).expect("the store has it"),
                counters: store.counter(COUNTERS).expect("the store has it"),
                _embedded: Some(cluster),
                nodes,
            }
        } else {
            let nodes = Nodes::start_service(Service::Leaderless);
            let client = nodes.client().quorum().expect("a valid seed");
            Self {
                values: client.last_writer(KEYSPACE),
                sets: client.set(SETS),
                maps: client.map(MAPS),
                counters: client.counter(COUNTERS),
                _embedded: None,
                nodes,
            }
        };
        quorum.nodes.ready().await;
        // A read at `ALL` succeeds once all three nodes serve.
        eventually(async || quorum.values.clone().at(Level::ALL).get("absent").await).await;
        quorum
    }

    /// Also reports the resident memory of the median node.
    async fn fill(&self, numbers: Range<usize>) -> Sample {
        let put = async |number| {
            self.values.put(key("", number), value(number, VALUE_BYTES)).await.expect("the put succeeds");
        };
        let sample = for_each(numbers, CLIENTS, put).await;
        sample.with_cost("memory", "MiB", median(self.nodes.pids().map(resident_mib)))
    }
}

/// The callers add items that the set has, so that it keeps its size.
async fn set_add(quorum: &mut Quorum, items: usize) -> Sample {
    let (sets, name) = (&quorum.sets, &items.to_string());
    let add = async |number| sets.add(name.clone(), key("", number)).await.expect("the add succeeds");
    let len = async || sets.get(name.clone()).await.expect("the get succeeds").len();
    if len().await == 0 {
        for_each(0..items, UPDATERS, &add).await;
    }
    let sample = repeat(generators(UPDATERS), async |rng| add(rng.index(items)).await).await;
    assert_eq!(len().await, items);
    sample
}

/// The callers overwrite fields, so that the map keeps its size.
async fn map_insert(quorum: &mut Quorum, fields: usize) -> Sample {
    let (maps, name) = (&quorum.maps, &fields.to_string());
    let insert = async |number| {
        maps.insert(name.clone(), key("", number), value(number, 16)).await.expect("the insert succeeds");
    };
    let len = async || maps.get(name.clone()).await.expect("the get succeeds").len();
    if len().await == 0 {
        for_each(0..fields, UPDATERS, &insert).await;
    }
    let sample = repeat(generators(UPDATERS), async |rng| insert(rng.index(fields)).await).await;
    assert_eq!(len().await, fields);
    sample
}

/// All callers increment one counter.
async fn counter(quorum: &mut Quorum, callers: usize) -> Sample {
    let (name, total) = (new_prefix(), Cell::new(0));
    let sample = repeat(0..callers, async |_| {
        quorum.counters.increment(name.clone(), 1).await.expect("the increment succeeds");
        total.set(total.get() + 1);
    })
    .await;
    assert_eq!(quorum.counters.get(name).await.expect("the get succeeds"), total.get());
    sample
}

async fn typed_put(quorum: &mut Quorum, items: usize) -> Sample {
    let (orders, order) = (quorum.values.clone().typed::<Order>(), &Order::with_items(items));
    let put = async |number| orders.put(key("", number), order).await.expect("the put succeeds");
    at_random(TYPED_KEYS, put).await
}

async fn typed_get(quorum: &mut Quorum, items: usize) -> Sample {
    let (orders, order) = (quorum.values.clone().typed::<Order>(), &Order::with_items(items));
    let put = async |number| orders.put(key("", number), order).await.expect("the put succeeds");
    for_each(0..TYPED_KEYS, CLIENTS, put).await;
    at_random(TYPED_KEYS, async |number| {
        assert_eq!(orders.get(key("", number)).await.expect("the get succeeds").as_ref(), Some(order));
    })
    .await
}

async fn scans(quorum: &mut Quorum, keys: usize) -> Sample {
    repeat([()], async |()| assert_eq!(scan(&quorum.values).await, keys)).await.with_keys_per_call(keys)
}

/// Returns the number of keys.
async fn scan(values: &LastWriter) -> usize {
    let mut count = 0;
    let mut rest = Some(KeyRange::from(..));
    while let Some(range) = rest {
        let page = values.scan_range(range, 1000).await.expect("the scan succeeds");
        count += page.entries.len();
        rest = page.rest;
    }
    count
}

async fn restore(quorum: &mut Quorum, keys: usize) -> Sample {
    let (sample, restored) = admin::back_up_and_restore(&quorum.nodes, Service::Leaderless).await;
    check_keys(&restored, keys).await;
    sample
}

async fn restart(quorum: &mut Quorum, keys: usize) -> Sample {
    let sample = admin::restart(&mut quorum.nodes).await;
    check_keys(&quorum.nodes, keys).await;
    sample
}

async fn fill((): &mut (), keys: usize) -> Sample {
    let quorum = Quorum::start(Interface::Remote).await;
    let sample = quorum.fill(0..keys).await;
    check_keys(&quorum.nodes, keys).await;
    sample
}

/// One long fill, with the figures of each fifth. It shows whether the memory levels off.
async fn growth() {
    let quorum = Quorum::start(Interface::Remote).await;
    let step = setting("KEYS", 1_000_000_usize).div_ceil(5).max(1);
    for keys in (1..=5).map(|fifth| fifth * step) {
        for figure in quorum.fill(keys - step..keys).await.figures {
            measure(&format!("ops/quorum/growth/keys={keys}/{}", figure.name), figure.value, figure.unit);
        }
    }
    check_keys(&quorum.nodes, 5 * step).await;
}

/// Reads every hundredth key, because a scan would take as long as the fill.
async fn check_keys(nodes: &Nodes, keys: usize) {
    let values = nodes.last_writer();
    for_each(0..keys.div_ceil(100), CLIENTS, async |hundred| {
        let found = eventually(async || values.get(key("", hundred * 100)).await).await;
        assert_eq!(found.expect("the key exists"), value(hundred * 100, VALUE_BYTES));
    })
    .await;
}

const KEYS: Size = ("keys", 20_000);
const TYPED_KEYS: usize = 1000;
/// The callers that update one set or map.
const UPDATERS: usize = 8;
