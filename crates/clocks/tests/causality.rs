//! In random executions, comparing stamps gives the true causal order.

use std::time::Duration;

use crate::support::{Action, Event, Set, execution};
use proptest::prelude::*;
use quorate_clocks::hybrid::HybridStamp;
use quorate_clocks::lamport::{LamportStamp, SharedLamportClock};
use quorate_clocks::source::ManualSource;
use quorate_clocks::{
    Causality, HybridClock, HybridConfig, IntervalTreeClock, LamportClock, VectorClock, VersionVector,
};
use quorate_core::{NodeId, Rng, StoreId, Time};

fn config(cases: u32) -> ProptestConfig {
    ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(cases) }
}

/// How event `a` relates to event `b`, from their pasts.
fn truth(a: &Set, b: &Set) -> Causality {
    match (a.within(b), b.within(a)) {
        (true, true) => Causality::Equal,
        (true, false) => Causality::Before,
        (false, true) => Causality::After,
        (false, false) => Causality::Concurrent,
    }
}

/// Runs an execution on clocks and gives the stamp of each event.
fn stamps<C, S: Clone>(
    clocks: &mut [C],
    events: &[Event],
    mut event: impl FnMut(&mut C) -> S,
    mut receive: impl FnMut(&mut C, &S) -> S,
) -> Vec<S> {
    let mut stamps: Vec<S> = Vec::new();
    for Event { process, action, .. } in events {
        let clock = &mut clocks[*process];
        let stamp = match action {
            Action::Receive(message) => receive(clock, &stamps[*message]),
            _ => event(clock),
        };
        stamps.push(stamp);
    }
    stamps
}

fn vector_stamps(processes: usize, events: &[Event]) -> Vec<VersionVector> {
    let mut clocks: Vec<_> =
        (0..processes as u128).map(|actor| VectorClock::new(StoreId::new(actor))).collect();
    stamps(
        &mut clocks,
        events,
        |clock| {
            clock.tick().expect("room");
            clock.stamp().clone()
        },
        |clock, stamp| {
            clock.receive(stamp).expect("room");
            clock.stamp().clone()
        },
    )
}

proptest! {
    #![proptest_config(config(64))]

    #[test]
    fn vector_clocks_capture_causality_exactly(seed: u64) {
        let (processes, events) = execution(seed);
        let stamps = vector_stamps(processes, &events);
        for (a, stamp) in events.iter().zip(&stamps) {
            for (b, other) in events.iter().zip(&stamps) {
                prop_assert_eq!(stamp.compare(other), truth(&a.past, &b.past));
            }
        }
    }

    #[test]
    fn interval_tree_clocks_capture_causality_exactly(seed: u64) {
        let (processes, events) = execution(seed);
        let mut clocks = vec![IntervalTreeClock::seed()];
        while clocks.len() < processes {
            let newest = clocks.len() - 1;
            let forked = clocks[newest].fork().expect("room");
            clocks.push(forked);
        }
        let stamps = stamps(
            &mut clocks,
            &events,
            |clock| {
                clock.event().expect("an owner");
                clock.peek()
            },
            |clock, stamp| {
                clock.merge(stamp).expect("room");
                clock.event().expect("an owner");
                clock.peek()
            },
        );
        for (a, stamp) in events.iter().zip(&stamps) {
            for (b, other) in events.iter().zip(&stamps) {
                prop_assert_eq!(stamp.compare(other), truth(&a.past, &b.past));
                prop_assert_eq!(stamp.descends(other), b.past.within(&a.past));
            }
        }
    }

    #[test]
    fn interval_tree_clocks_survive_any_fork_and_join(seed: u64) {
        let mut rng = Rng::from_seed(seed);
        let mut clocks = vec![(IntervalTreeClock::seed(), Set::default())];
        for event in 0..200 {
            let at = rng.index(clocks.len());
            let other = rng.index(clocks.len());
            match rng.index(6) {
                0 if clocks.len() < 8 => {
                    let fork = (clocks[at].0.fork().expect("room"), clocks[at].1);
                    clocks.push(fork);
                }
                1 if at != other => {
                    let (mut clock, known) = clocks[other].clone();
                    clocks[at].0.join(&mut clock).expect("no overlap");
                    clocks[at].1.join(&known);
                    prop_assert!(clock.is_anonymous());
                    clocks.remove(other);
                }
                2 | 3 => {
                    let (message, known) = (clocks[other].0.peek(), clocks[other].1);
                    clocks[at].0.merge(&message).expect("room");
                    clocks[at].1.join(&known);
                }
                _ => {
                    clocks[at].0.event().expect("an owner");
                    clocks[at].1.insert(event);
                }
            }
            for (clock, known) in &clocks {
                prop_assert_eq!(&IntervalTreeClock::from_bytes(&clock.to_bytes()).expect("its own bytes"), clock);
                for (other, other_known) in &clocks {
                    prop_assert_eq!(clock.compare(other), truth(known, other_known));
                }
            }
        }
        // Joining all forks restores the whole identity.
        let (mut whole, _) = clocks.remove(0);
        for (mut clock, _) in clocks {
            whole.join(&mut clock).expect("no overlap");
        }
        whole.event().expect("an owner");
        prop_assert!(whole.to_string().starts_with("1; ") && !whole.to_string().contains('('));
    }

    #[test]
    fn merging_trees_is_the_least_upper_bound(seed: u64) {
        let mut rng = Rng::from_seed(seed);
        let mut clocks = vec![IntervalTreeClock::seed()];
        let mut stamps = Vec::new();
        for _ in 0..40 {
            let at = rng.index(clocks.len());
            match rng.index(4) {
                0 => {
                    let fork = clocks[at].fork().expect("room");
                    clocks.push(fork);
                }
                1 if !stamps.is_empty() => clocks[at].merge(&stamps[rng.index(stamps.len())]).expect("room"),
                _ => clocks[at].event().expect("an owner"),
            }
            stamps.push(clocks[at].peek());
        }
        let merged = |a: &IntervalTreeClock, b: &IntervalTreeClock| {
            let mut both = a.clone();
            both.merge(b).expect("room");
            both
        };
        for _ in 0..40 {
            let [a, b, c] = [(); 3].map(|()| &stamps[rng.index(stamps.len())]);
            let both = merged(a, b);
            prop_assert_eq!(&merged(a, a), a);
            prop_assert_eq!(&both, &merged(b, a));
            prop_assert_eq!(merged(&both, c), merged(a, &merged(b, c)));
            prop_assert!(both.descends(a) && both.descends(b));
            prop_assert!(!(c.descends(a) && c.descends(b)) || c.descends(&both));
        }
    }

    #[test]
    fn lamport_clocks_never_contradict_causality(seed: u64) {
        let (processes, events) = execution(seed);
        let nodes = || (0..processes as u64).map(NodeId::new);
        let mut clocks: Vec<_> = nodes().map(LamportClock::new).collect();
        let tick = |clock: &mut LamportClock| clock.tick().expect("room");
        let receive = |clock: &mut LamportClock, stamp: &LamportStamp| clock.receive(*stamp).expect("near");
        let single = stamps(&mut clocks, &events, tick, receive);
        let mut clocks: Vec<_> = nodes().map(SharedLamportClock::new).collect();
        let shared = stamps(
            &mut clocks,
            &events,
            |clock| clock.tick().expect("room"),
            |clock, stamp| clock.receive(*stamp).expect("near"),
        );
        prop_assert_eq!(&single, &shared);
        for (a, stamp) in events.iter().zip(&single) {
            for (b, other) in events.iter().zip(&single) {
                match truth(&a.past, &b.past) {
                    Causality::Before => prop_assert!(stamp < other && stamp.time < other.time),
                    Causality::After => prop_assert!(stamp > other),
                    Causality::Equal => prop_assert_eq!(stamp, other),
                    // The order is total: no two events have equal stamps.
                    _ => prop_assert_ne!(stamp, other),
                }
            }
        }
    }

    #[test]
    fn hybrid_clocks_never_contradict_causality_while_wall_clocks_jump(seed: u64) {
        let (processes, events) = execution(seed);
        let mut rng = Rng::from_seed(!seed);
        let start = Time::from_millis(1_000_000);
        let sources: Vec<_> = (0..processes).map(|_| ManualSource::new(start)).collect();
        // The wall clocks stay within 200 ms of each other, so that no message is refused.
        let mut clocks: Vec<_> = sources.iter().map(|source| (HybridClock::new(source, HybridConfig::default()), source)).collect();
        let jump = |source: &ManualSource, rng: &mut Rng| source.set(start + rng.duration(Duration::ZERO..Duration::from_millis(200)));
        let jump_again = jump;
        let mut rng_again = rng.fork();
        let stamps = stamps(
            &mut clocks,
            &events,
            |(clock, source)| {
                jump(source, &mut rng);
                clock.now().expect("no bound")
            },
            |(clock, source), stamp| {
                jump_again(source, &mut rng_again);
                clock.receive(*stamp).expect("near")
            },
        );
        for (a, stamp) in events.iter().zip(&stamps) {
            for (b, other) in events.iter().zip(&stamps) {
                if truth(&a.past, &b.past) == Causality::Before {
                    prop_assert!(stamp < other);
                    prop_assert!(stamp.to_bytes() < other.to_bytes() && stamp.to_string() < other.to_string());
                }
            }
            prop_assert!(*stamp < HybridStamp::at(start + Duration::from_millis(201)));
        }
    }
}

#[test]
fn lamport_order_is_not_causality() {
    // As the guide shows, Lamport time orders some concurrent events in most executions.
    let ordered = (0..50).filter(|seed| {
        let (processes, events) = execution(*seed);
        let mut clocks: Vec<_> =
            (0..processes as u64).map(|node| LamportClock::new(NodeId::new(node))).collect();
        let stamps = stamps(
            &mut clocks,
            &events,
            |clock| clock.tick().expect("room"),
            |clock, stamp| clock.receive(*stamp).expect("near"),
        );
        let pair = |a: usize, b: usize| {
            truth(&events[a].past, &events[b].past) == Causality::Concurrent
                && stamps[a].time < stamps[b].time
        };
        (0..events.len()).any(|a| (0..events.len()).any(|b| pair(a, b)))
    });
    assert!(ordered.count() > 25);
}
