//! Membership beside foca on a simulated network: false positives, detection time and traffic.
//!
//! The figures are in simulated time and do not depend on the machine. Each is the median of `TURNS` seeds,
//! by default one, because a scenario with slow nodes takes about two minutes of CPU time.

mod cluster;
mod nodes;

use std::time::Duration;

use quorate_benches::{measure, median, selected, setting, versus};
use quorate_core::{Rng, Time};

use self::cluster::{Node, SimulatedNetwork, Slowness};
use self::nodes::{Ours, Peer};

fn main() {
    for size in [100, 1000] {
        let rows = [("idle", "bytes/node/s"), ("detection/first", "s"), ("detection/all", "s")];
        compare(&format!("healthy/nodes={size}"), rows, |seed| {
            (healthy::<Ours>(size, seed), healthy::<Peer>(size, seed))
        });
    }
    for (name, slowness) in [("blocked", Slowness::Blocked), ("paused", Slowness::Paused)] {
        let rows = [
            ("false_positives", "removals/min"),
            ("false_positives_at_healthy", "removals/min"),
            ("slow_members_removed", "removals/min"),
            ("traffic", "bytes/node/s"),
            ("detection/first", "s"),
            ("detection/all", "s"),
        ];
        compare(&format!("{name}=5%/nodes=1000"), rows, |seed| {
            (with_slow_nodes::<Ours>(slowness, seed), with_slow_nodes::<Peer>(slowness, seed))
        });
    }
    let name = "membership/join/nodes=1000";
    if selected(name) {
        measure(name, join(1000), "s");
    }
}

/// Returns how long it takes, in whole seconds, until nodes that start together with one seed all know each
/// other.
fn join(size: usize) -> f64 {
    let mut rng = Rng::from_seed(0);
    let mut cluster = SimulatedNetwork::start(Ours::strangers(size, &mut rng), rng);
    while !cluster.is_complete() {
        assert!(cluster.now < Time::ZERO + MINUTE, "the cluster has not converged");
        cluster.run(Duration::from_secs(1));
    }
    cluster.now.since(Time::ZERO).as_secs_f64()
}

fn compare<const N: usize>(
    scenario: &str,
    rows: [(&str, &str); N],
    run: impl Fn(u64) -> ([f64; N], [f64; N]),
) {
    if !selected(&format!("membership/{scenario}")) {
        return;
    }
    let turns: Vec<_> = (0..setting("TURNS", 1)).map(run).collect();
    for (row, (name, unit)) in rows.into_iter().enumerate() {
        let ours = median(turns.iter().map(|turn| turn.0[row]));
        let peer = median(turns.iter().map(|turn| turn.1[row]));
        versus(&format!("membership/{scenario}/{name}"), ours, peer, "foca-2.0", unit);
    }
}

fn healthy<N: Node>(size: usize, seed: u64) -> [f64; 3] {
    let mut cluster = SimulatedNetwork::<N>::idle(size, seed);
    cluster.run(MINUTE);
    let traffic = cluster.bytes_sent as f64 / size as f64 / MINUTE.as_secs_f64();
    let [first, all] = detection(&mut cluster, size, |_| true);
    [traffic, first, all]
}

/// A removal is one node declaring one member dead. It is a false positive if that member is running and
/// was never slow.
fn with_slow_nodes<N: Node>(slowness: Slowness, seed: u64) -> [f64; 6] {
    let (size, is_healthy) = (1000, |node: usize| node % 20 != 19);
    let mut cluster = SimulatedNetwork::<N>::idle(size, seed);
    (0..size).filter(|node| !is_healthy(*node)).for_each(|node| cluster.slow_down(node, slowness, seed));
    let start = cluster.now;
    cluster.run(Duration::from_secs(50));
    let [first, all] = detection(&mut cluster, size, is_healthy);
    let seconds = cluster.now.since(start).as_secs_f64();
    let rate = |counts: fn(bool, bool) -> bool| {
        let mistakes = cluster.removals.iter().filter(|it| !it.is_crashed);
        mistakes.filter(|it| counts(is_healthy(it.observer), is_healthy(it.member))).count() as f64 * 60.0
            / seconds
    };
    [
        rate(|_, member| member),
        rate(|observer, member| observer && member),
        rate(|_, member| !member),
        cluster.bytes_sent as f64 / size as f64 / seconds,
        first,
        all,
    ]
}

/// Crashes five healthy nodes, two seconds apart. Returns the median time until the first healthy node has
/// removed one, and until all have.
fn detection<N: Node>(
    cluster: &mut SimulatedNetwork<N>,
    size: usize,
    is_healthy: impl Fn(usize) -> bool,
) -> [f64; 2] {
    let victims = [10, 25, 40, 55, 70];
    let crashes = victims.map(|victim| {
        let at = cluster.now;
        cluster.crashed.insert(victim);
        cluster.run(Duration::from_secs(2));
        (victim, at)
    });
    cluster.run(WAIT);
    let delays = crashes.map(|(victim, at)| {
        // A node that has not noticed by the end counts as noticing then.
        let mut delays = vec![cluster.now.since(at).as_secs_f64(); size];
        for removal in
            cluster.removals.iter().filter(|removal| removal.member == victim && removal.is_crashed)
        {
            delays[removal.observer] = removal.at.since(at).as_secs_f64();
        }
        let observers = (0..size).filter(|node| is_healthy(*node) && !victims.contains(node));
        observers
            .fold([f64::MAX, 0.0], |[first, last], node| [first.min(delays[node]), delays[node].max(last)])
    });
    [0, 1].map(|column| median(delays.map(|delays| delays[column])))
}

const MINUTE: Duration = Duration::from_secs(60);
const WAIT: Duration = Duration::from_secs(30);
