//! The counters of bounded loads under every interleaving that loom finds.
#![cfg(quorate_loom)]

use std::sync::Arc;

use loom::sync::atomic::{AtomicBool, Ordering};
use quorate_ring::{Bounded, NodeId, Ring};

/// Rings are built outside the models, because that can overflow the small stack of loom's threads.
fn two_nodes() -> Ring {
    Ring::new([1, 2]).expect("two nodes")
}

fn explore(slack_permille: u32, holds: usize, release: bool) {
    let ring = two_nodes();
    loom::model(move || {
        let bounded = Arc::new(Bounded::new(ring.clone(), slack_permille).expect("a slack in range"));
        let threads: Vec<_> = (0..2)
            .map(|_| {
                let bounded = Arc::clone(&bounded);
                loom::thread::spawn(move || {
                    for _ in 0..holds {
                        let held = bounded.hold(b"hot").expect("two nodes");
                        if !release {
                            std::mem::forget(held);
                        }
                    }
                })
            })
            .collect();
        for thread in threads {
            thread.join().expect("no panic");
        }
        let loads = [1, 2].map(|node| bounded.load(NodeId::new(node)));
        if release {
            assert_eq!((loads, bounded.total()), ([0, 0], 0));
        } else {
            let total = 2 * holds as u64;
            assert_eq!(loads.iter().sum::<u64>(), total);
            assert_eq!(bounded.total(), total);
            let bound = (total * u64::from(1000 + slack_permille)).div_ceil(2000);
            assert!(loads.iter().all(|load| *load <= bound), "{loads:?} within {bound}");
        }
    });
}

#[test]
fn loads_stay_within_the_bound() {
    explore(1, 1, false);
    explore(500, 1, false);
}

#[test]
fn released_requests_leave_no_load() {
    explore(1, 1, true);
}

#[test]
fn released_requests_free_capacity() {
    let ring = two_nodes();
    loom::model(move || {
        let bounded = Arc::new(Bounded::new(ring.clone(), 1).expect("a slack in range"));
        let other = Arc::clone(&bounded);
        let thread = loom::thread::spawn(move || drop(other.hold(b"hot").expect("two nodes")));
        let first = bounded.hold_owned(b"hot").expect("two nodes");
        drop(first);
        let again = bounded.hold(b"hot").expect("two nodes");
        thread.join().expect("no panic");
        assert_eq!(bounded.load(again.node()), 1);
        assert_eq!(bounded.total(), 1);
        drop(again);
        assert_eq!(([1, 2].map(|node| bounded.load(NodeId::new(node))), bounded.total()), ([0, 0], 0));
    });
}

#[test]
fn a_drained_node_gets_no_request_from_the_previous_ring() {
    let node = NodeId::new(2);
    let ring = two_nodes();
    let smaller = ring.without(node).expect("a member");
    loom::model(move || {
        let before = Bounded::new(ring.clone(), 1).expect("a slack in range");
        let after = before.with_ring(smaller.clone());
        let stopped = Arc::new(AtomicBool::new(false));
        let seen = Arc::clone(&stopped);
        let thread = loom::thread::spawn(move || {
            let own = |key: &u8| before.ring().owner(&[*key]) == Some(node);
            let key = (0..=u8::MAX).find(own).expect("a key of each node");
            let held = before.hold(&[key]).expect("two nodes");
            assert_eq!(held.node(), node);
            assert!(!seen.load(Ordering::SeqCst), "it was stopped");
        });
        stopped.store(after.is_drained(node), Ordering::SeqCst);
        thread.join().expect("no panic");
        assert!(after.is_drained(node));
    });
}
