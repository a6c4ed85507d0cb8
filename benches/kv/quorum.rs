//! The leaderless store at `QUORUM` and `ONE`, beside our kv and etcd, also while one node is killed or
//! paused.
//!
//! Each fault gets new clusters, so that no store is still catching up while another is measured.

mod stores;

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{join, join_all};
use quorate_benches::{Better, Row, measure, median, selected, setting};
use tokio::runtime::Runtime;
use tokio::time::sleep;

use self::stores::{Running, Signal, Store};
use crate::load::{Load, Operation, fill, measure_load};

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum Scenario {
    Healthy,
    Killed,
    Paused,
    Gets,
}

/// The turns of each store in each scenario.
#[derive(Default)]
struct Results(BTreeMap<(Scenario, Store), Vec<Load>>);

struct Figure {
    name: &'static str,
    unit: &'static str,
    better: Better,
    of: fn(&Load) -> f64,
}

pub(crate) fn run(runtime: &Runtime) {
    let mut results = Results::default();
    if selected("quorum/put") {
        for turn in 0..turns() {
            eprintln!("puts, turn {} of {}", turn + 1, turns());
            runtime.block_on(put_turn(turn, Signal::Kill, &mut results));
            runtime.block_on(put_turn(turn, Signal::Stop, &mut results));
        }
        for scenario in [Scenario::Healthy, Scenario::Killed, Scenario::Paused] {
            results.print(scenario);
        }
        results.print_slowdowns();
    }
    if selected("quorum/get") {
        runtime.block_on(get_turns(&mut results));
        results.print(Scenario::Gets);
    }
}

/// Starts all stores. Then each in turn takes puts, gets the signal, and is dropped.
async fn put_turn(turn: usize, signal: Signal, results: &mut Results) {
    let time = turn_time();
    for running in join_all(in_order(turn).map(Running::start)).await {
        let clients = running.clients();
        measure_load(&clients, Operation::Put, time / 4).await;
        if signal == Signal::Kill {
            results.add(Scenario::Healthy, running.store, measure_load(&clients, Operation::Put, time).await);
        }
        let victim = running.victim().await;
        let fault = async {
            sleep(time / 4).await;
            signal.send(victim).await;
        };
        let (load, ()) = join(measure_load(&clients, Operation::Put, time), fault).await;
        let scenario = if signal == Signal::Kill { Scenario::Killed } else { Scenario::Paused };
        results.add(scenario, running.store, load);
    }
}

async fn get_turns(results: &mut Results) {
    let stores = join_all(in_order(0).map(Running::start)).await;
    for running in &stores {
        fill(&running.fillers()).await;
    }
    for turn in 0..turns() {
        for running in stores.iter().cycle().skip(turn).take(stores.len()) {
            let clients = running.clients();
            // The first calls connect.
            measure_load(&clients, Operation::Get, turn_time() / 20).await;
            results.add(
                Scenario::Gets,
                running.store,
                measure_load(&clients, Operation::Get, turn_time() / 4).await,
            );
        }
    }
}

impl Results {
    fn add(&mut self, scenario: Scenario, store: Store, load: Load) {
        eprintln!("  {} {}: {load:.1?}", scenario.name(), store.name());
        self.0.entry((scenario, store)).or_default().push(load);
    }

    fn median(&self, scenario: Scenario, store: Store, figure: fn(&Load) -> f64) -> f64 {
        median(self.0[&(scenario, store)].iter().map(figure))
    }

    fn print(&self, scenario: Scenario) {
        for Figure { name, unit, better, of } in FIGURES {
            for level in [Store::Quorum, Store::One] {
                let name = &format!("quorum/{}/{}/{name}", scenario.name(), level.name());
                let ours = self.median(scenario, level, of);
                for other in [Store::Kv, Store::Etcd] {
                    let peer = self.median(scenario, other, of);
                    println!("{}", Row { name, ours, peer, peer_name: &other.name(), unit, better });
                }
            }
        }
    }

    /// Prints by what factor each fault has raised the p99.
    fn print_slowdowns(&self) {
        for scenario in [Scenario::Killed, Scenario::Paused] {
            for store in Store::ALL {
                let p99 = |scenario| self.median(scenario, store, |load| load.p99_millis);
                let name = format!("quorum/{}/{}/p99_growth", scenario.name(), store.name());
                measure(&name, p99(scenario) / p99(Scenario::Healthy), "times");
            }
        }
    }
}

impl Scenario {
    fn name(self) -> &'static str {
        match self {
            Self::Healthy => "put/healthy",
            Self::Killed => "put/killed",
            Self::Paused => "put/paused",
            Self::Gets => "get",
        }
    }
}

/// Each turn begins with another store.
fn in_order(turn: usize) -> [Store; 4] {
    let mut stores = Store::ALL;
    stores.rotate_left(turn % Store::ALL.len());
    stores
}

fn turns() -> usize {
    setting("TURNS", 5).max(1)
}

/// Long enough for several checkpoints of the leaderless store's journal.
fn turn_time() -> Duration {
    Duration::from_millis(setting("MILLIS_PER_TURN", 5000).max(100))
}

const FIGURES: [Figure; 3] = [
    Figure { name: "rate", unit: "ops/s", better: Better::Higher, of: |load| load.per_second },
    Figure { name: "p99", unit: "ms", better: Better::Lower, of: |load| load.p99_millis },
    Figure { name: "longest", unit: "ms", better: Better::Lower, of: |load| load.longest_millis },
];
