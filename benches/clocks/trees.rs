use std::hint::black_box;

use itc::{IntervalTreeClock as _, LessThanOrEqual, Stamp};
use quorate_benches::cpu_nanos;
use quorate_clocks::IntervalTreeClock;
use quorate_core::Rng;

use super::compare;

/// Sixteen clocks after fifty rounds of events and messages, the same for both.
fn run(rounds: u64, mut event: impl FnMut(usize), mut message: impl FnMut(usize, usize)) {
    let mut rng = Rng::from_seed(16);
    for _ in 0..rounds * 16 {
        let (from, to) = (rng.index(16), rng.index(16));
        if rng.chance(500_000) {
            event(from);
        } else if from != to {
            message(from, to);
        }
    }
}

fn our_trees() -> Vec<IntervalTreeClock> {
    let mut clocks = vec![IntervalTreeClock::seed()];
    while clocks.len() < 16 {
        let forked: Vec<_> = clocks.iter_mut().filter_map(|clock| clock.fork().ok()).collect();
        clocks.extend(forked);
    }
    clocks
}

/// As ours: all halves are forked in each round, so that both have the same identities in the same order.
fn peer_trees() -> Vec<Stamp> {
    let mut stamps = vec![Stamp::seed()];
    while stamps.len() < 16 {
        let (left, right): (Vec<_>, Vec<_>) = stamps.iter().map(Stamp::fork).unzip();
        stamps = left.into_iter().chain(right).collect();
    }
    stamps
}

fn our_run(clocks: &mut [IntervalTreeClock], rounds: u64) {
    let clocks = std::cell::RefCell::new(clocks);
    run(
        rounds,
        |at| _ = clocks.borrow_mut()[at].event(),
        |from, to| {
            let mut clocks = clocks.borrow_mut();
            _ = clocks[from].event();
            let message = clocks[from].peek();
            _ = clocks[to].merge(&message);
            _ = clocks[to].event();
        },
    );
}

fn peer_run(stamps: &mut [Stamp], rounds: u64) {
    let stamps = std::cell::RefCell::new(stamps);
    run(
        rounds,
        |at| {
            let stamp = stamps.borrow()[at].event();
            stamps.borrow_mut()[at] = stamp;
        },
        |from, to| {
            let mut stamps = stamps.borrow_mut();
            let (message, sender) = stamps[from].send();
            stamps[from] = sender;
            stamps[to] = stamps[to].receive(&message);
        },
    );
}

pub(crate) fn rows() {
    let (mut clocks, mut stamps) = (our_trees(), peer_trees());
    our_run(&mut clocks, 50);
    peer_run(&mut stamps, 50);
    // Both implement the paper, so they have built the same trees.
    for (clock, stamp) in clocks.iter().zip(&stamps) {
        let same = clock.to_string().replace("; ", ", ").replace(' ', "");
        assert_eq!(format!("({same})"), stamp.to_string().replace(' ', ""));
    }
    const OPERATIONS: u64 = 2_000;
    compare(
        "tree/event",
        ITC,
        || {
            cpu_nanos(OPERATIONS, |_| {
                for clock in &clocks {
                    let mut clock = black_box(clock).clone();
                    _ = clock.event();
                    black_box(clock);
                }
            }) / 16.0
        },
        || {
            cpu_nanos(OPERATIONS, |_| stamps.iter().for_each(|stamp| _ = black_box(black_box(stamp).event())))
                / 16.0
        },
    );
    let pairs = || (0..16).map(|at| (at, (at * 7 + 3) % 16));
    let peeked: Vec<_> = clocks.iter().map(IntervalTreeClock::peek).collect();
    let peer_peeked: Vec<_> = stamps.iter().map(|stamp| stamp.peek().0).collect();
    compare(
        "tree/join",
        ITC,
        || {
            cpu_nanos(OPERATIONS, |_| {
                for (a, b) in pairs() {
                    let mut clock = black_box(&clocks[a]).clone();
                    _ = clock.merge(black_box(&peeked[b]));
                    black_box(clock);
                }
            }) / 16.0
        },
        || {
            cpu_nanos(OPERATIONS, |_| {
                pairs().for_each(|(a, b)| _ = black_box(stamps[a].join(black_box(&peer_peeked[b]))))
            }) / 16.0
        },
    );
    compare(
        "tree/compare",
        ITC,
        || {
            cpu_nanos(OPERATIONS, |_| {
                pairs().for_each(|(a, b)| _ = black_box(clocks[b].descends(black_box(&clocks[a]))))
            }) / 16.0
        },
        || {
            cpu_nanos(OPERATIONS, |_| {
                pairs().for_each(|(a, b)| _ = black_box(stamps[a].leq(black_box(&stamps[b]))))
            }) / 16.0
        },
    );
    compare(
        "tree/run",
        ITC,
        || {
            let mut clocks = our_trees();
            cpu_nanos(1, |_| our_run(&mut clocks, 100)) / 1_600.0
        },
        || {
            let mut stamps = peer_trees();
            cpu_nanos(1, |_| peer_run(&mut stamps, 100)) / 1_600.0
        },
    );
}

const ITC: &str = "itc-0.1.3";
