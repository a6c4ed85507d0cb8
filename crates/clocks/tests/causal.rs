//! Causal delivery is ordered, exactly-once and bounded, and reports missing messages.

use std::collections::BTreeSet;

use proptest::prelude::*;
use quorate_clocks::delivery::{CausalConfig, CausalMessage, Missing, Received, Refused};
use quorate_clocks::vector::Retired;
use quorate_clocks::{CausalBuffer, Dot, Error, VersionVector};
use quorate_core::{Rng, StoreId};

fn actor(number: usize) -> StoreId {
    StoreId::new(number as u128 + 1)
}

fn buffer(number: usize) -> CausalBuffer<u64> {
    CausalBuffer::new(actor(number), CausalConfig::default()).expect("in range")
}

fn polled(buffer: &mut CausalBuffer<u64>) -> Vec<u64> {
    std::iter::from_fn(|| buffer.poll()).map(|message| message.payload).collect()
}

/// A run of broadcasts of one node, to be received by another.
fn broadcasts(count: u64) -> Vec<CausalMessage<u64>> {
    let mut sender = buffer(0);
    (1..=count).map(|payload| sender.broadcast(payload).expect("room")).collect()
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::with_cases(64) })]

    #[test]
    fn every_node_delivers_everything_once_and_in_causal_order(seed: u64) {
        let mut rng = Rng::from_seed(seed);
        let nodes = 2 + rng.index(6);
        let mut buffers: Vec<_> = (0..nodes).map(buffer).collect();
        // The dots that each node has sent or delivered, in order.
        let mut delivered: Vec<Vec<Dot>> = vec![Vec::new(); nodes];
        // What the sender had delivered when it sent each message.
        let mut causes: Vec<(Dot, BTreeSet<Dot>)> = Vec::new();
        let mut all: Vec<CausalMessage<u64>> = Vec::new();
        let mut flying: Vec<(usize, usize)> = Vec::new();
        for _ in 0..200 {
            if rng.chance(300_000) && all.len() < 60 {
                let from = rng.index(nodes);
                let message = buffers[from].broadcast(all.len() as u64).expect("room");
                causes.push((message.dot(), delivered[from].iter().copied().collect()));
                delivered[from].push(message.dot());
                flying.extend((0..nodes).map(|to| (to, all.len())));
                all.push(message);
            } else if !flying.is_empty() {
                // Some messages arrive twice, and some only at the end.
                let place = rng.index(flying.len());
                let (to, message) = if rng.chance(200_000) { flying[place] } else { flying.swap_remove(place) };
                buffers[to].receive(all[message].clone()).expect("room");
                while rng.chance(700_000) {
                    let Some(message) = buffers[to].poll() else { break };
                    delivered[to].push(message.dot());
                }
            } else {
                continue;
            }
            // Restart from the polled state.
            if rng.chance(30_000) {
                let at = rng.index(nodes);
                let polled = buffers[at].delivered().clone();
                prop_assert!(delivered[at].iter().all(|dot| polled.contains(*dot)));
                prop_assert_eq!(polled.iter().map(|(_, count)| count).sum::<u64>(), delivered[at].len() as u64);
                buffers[at] = CausalBuffer::resume(actor(at), polled, CausalConfig::default()).expect("in range");
            }
        }
        for (to, buffer) in buffers.iter_mut().enumerate() {
            // Delivering exactly the missing messages makes the waiting ones ready.
            while !buffer.missing().is_empty() {
                for Missing { actor, first, last } in buffer.missing() {
                    for counter in first..=last {
                        let dot = Dot::new(actor, counter).expect("in range");
                        prop_assert!(!delivered[to].contains(&dot));
                        let message = all.iter().find(|message| message.dot() == dot).expect("was sent");
                        buffer.receive(message.clone()).expect("room");
                    }
                }
            }
            prop_assert_eq!(buffer.waiting(), 0);
            all.iter().for_each(|message| _ = buffer.receive(message.clone()).expect("room"));
            while let Some(message) = buffer.poll() {
                delivered[to].push(message.dot());
            }
            prop_assert_eq!(delivered[to].len(), all.len());
            for (place, dot) in delivered[to].iter().enumerate() {
                let (_, causes) = causes.iter().find(|(other, _)| other == dot).expect("was sent");
                prop_assert!(causes.iter().all(|cause| delivered[to][..place].contains(cause)));
            }
        }
    }
}

#[test]
fn messages_received_in_reverse_are_delivered_in_order() {
    let mut receiver = buffer(1);
    let messages = broadcasts(5);
    for message in messages[1..].iter().rev() {
        assert_eq!(receiver.receive(message.clone()).expect("room"), Received::Waiting);
    }
    assert_eq!(receiver.missing(), [Missing { actor: actor(0), first: 1, last: 1 }]);
    assert_eq!(receiver.receive(messages[2].clone()).expect("room"), Received::Duplicate);
    assert_eq!(receiver.receive(messages[0].clone()).expect("room"), Received::Ready);
    assert_eq!(polled(&mut receiver), [1, 2, 3, 4, 5]);
    assert_eq!(receiver.receive(messages[4].clone()).expect("room"), Received::Duplicate);
    assert!(receiver.missing().is_empty());
}

#[test]
fn a_dependency_chain_is_delivered_in_order_for_any_arrival_order() {
    // Each node's broadcast depends on the first broadcasts of all nodes before it.
    let chain: Vec<_> =
        (1..=200).map(|last| claim(last, &(1..=last).map(|n| (n, 1)).collect::<Vec<_>>())).collect();
    for seed in 0..4 {
        let mut order: Vec<_> = chain.iter().rev().cloned().collect();
        let mut rng = Rng::from_seed(seed);
        // The first round delivers in reverse order, without shuffling.
        for place in 0..seed as usize * 100 {
            order.swap(place % 200, rng.index(200));
        }
        let mut receiver = CausalBuffer::new(actor(300), CausalConfig::default()).expect("in range");
        order.into_iter().for_each(|message| _ = receiver.receive(message).expect("room"));
        let delivered = std::iter::from_fn(|| receiver.poll()).map(|message| message.dot().actor());
        assert!(delivered.eq((1..=200).map(actor)), "seed {seed}");
    }
}

#[test]
fn missing_ranges_exclude_buffered_messages() {
    let mut receiver = buffer(1);
    let messages = broadcasts(9);
    for place in [3, 4, 8] {
        receiver.receive(messages[place].clone()).expect("room");
    }
    let range = |first, last| Missing { actor: actor(0), first, last };
    assert_eq!(receiver.missing(), [range(1, 3), range(6, 8)]);
}

#[test]
fn a_full_buffer_returns_messages_but_accepts_missing_dependencies() {
    let config = CausalConfig { waiting_max: 2, ..CausalConfig::default() };
    let mut receiver = CausalBuffer::new(actor(1), config).expect("in range");
    let messages = broadcasts(6);
    receiver.receive(messages[1].clone()).expect("room");
    receiver.receive(messages[2].clone()).expect("room");
    let Refused { message, error } = receiver.receive(messages[3].clone()).expect_err("full");
    assert_eq!(message.payload, 4);
    assert_eq!(error, Error::TooManyWaiting { limit: 2 });
    assert_eq!(
        error.to_string(),
        "causal buffer full: 2 messages await dependencies; fetch those listed by `missing`, then retry"
    );
    assert_eq!(receiver.receive(messages[0].clone()).expect("ready"), Received::Ready);
    // Nothing was polled, so the ready queue is full and the next ready message is refused.
    let Refused { error, .. } = receiver.receive(messages[3].clone()).expect_err("full");
    assert_eq!(error, Error::TooManyReady { limit: 2 });
    assert_eq!(
        error.to_string(),
        "causal buffer full: the limit of 2 ready messages is reached; call `poll`, then retry"
    );
    assert_eq!(polled(&mut receiver), [1, 2, 3]);
    assert_eq!(receiver.receive(message).expect("room again"), Received::Ready);
}

#[test]
fn a_message_from_too_far_ahead_is_refused() {
    let config = CausalConfig { ahead_max: 3, ..CausalConfig::default() };
    let mut receiver = CausalBuffer::new(actor(1), config).expect("in range");
    let messages = broadcasts(5);
    receiver.receive(messages[2].clone()).expect("within three");
    let error = receiver.receive(messages[3].clone()).expect_err("beyond").error;
    assert_eq!(error, Error::TooFarAhead { actor: actor(0), claimed: 4, limit: 3 });
    let liar =
        VersionVector::from_counts([(actor(2), VersionVector::COUNT_MAX), (actor(3), 1)]).expect("few");
    let lie = CausalMessage::new(actor(3), liar, 0).expect("counts itself");
    assert!(matches!(receiver.receive(lie).expect_err("beyond").error, Error::TooFarAhead { .. }));
    assert_eq!(receiver.waiting(), 1);
}

#[test]
fn a_node_that_lost_its_count_gets_an_error() {
    let mut receiver = buffer(1);
    let clock = VersionVector::from_counts([(actor(0), 1), (actor(1), 7)]).expect("few");
    let message = CausalMessage::new(actor(0), clock, 0).expect("counts itself");
    let error = receiver.receive(message).expect_err("never sent").error;
    assert_eq!(error, Error::ActorReused { actor: actor(1), known: 0, claimed: 7 });
}

#[test]
fn advancing_skips_missing_messages() {
    let mut receiver = buffer(1);
    let messages = broadcasts(6);
    for place in [1, 3, 5] {
        receiver.receive(messages[place].clone()).expect("room");
    }
    receiver.advance(&vector(&[(0, 3)]), &Retired::new()).expect("room");
    // The second was covered, the fourth became ready, the sixth still waits for the fifth.
    assert_eq!(polled(&mut receiver), [4]);
    assert_eq!(receiver.missing(), [Missing { actor: actor(0), first: 5, last: 5 }]);
    assert_eq!((receiver.waiting(), receiver.delivered().get(actor(0))), (1, 4));
}

#[test]
fn a_resumed_node_continues_as_the_same_actor() {
    let mut sender = buffer(0);
    sender.broadcast(1).expect("room");
    let mut resumed = CausalBuffer::resume(actor(0), sender.delivered().clone(), CausalConfig::default())
        .expect("in range");
    let message = resumed.broadcast(2u64).expect("room");
    assert_eq!(message.dot(), Dot::new(actor(0), 2).expect("in range"));
}

#[test]
fn causal_configurations_out_of_range_are_refused() {
    let refused = |config| CausalBuffer::<()>::new(actor(0), config).err();
    let (waiting, ahead) = (
        CausalConfig { waiting_max: 0, ..CausalConfig::default() },
        CausalConfig { ahead_max: 0, ..CausalConfig::default() },
    );
    let actors = |actors_max| refused(CausalConfig { actors_max, ..CausalConfig::default() });
    for count in [0, VersionVector::ACTORS_MAX + 1] {
        assert!(matches!(actors(count), Some(Error::Config { field: "actors_max", .. })));
    }
    assert!(matches!(refused(waiting), Some(Error::Config { field: "waiting_max", .. })));
    assert!(matches!(refused(ahead), Some(Error::Config { field: "ahead_max", .. })));
}

/// A message of `sender` that names these counts.
fn claim(sender: usize, counts: &[(usize, u64)]) -> CausalMessage<u64> {
    CausalMessage::new(actor(sender), vector(counts), 0).expect("counts itself")
}

fn vector(counts: &[(usize, u64)]) -> VersionVector {
    VersionVector::from_counts(counts.iter().map(|(number, count)| (actor(*number), *count))).expect("few")
}

#[test]
fn repeated_advances_keep_ready_messages_bounded() {
    let config = CausalConfig { waiting_max: 4, ..CausalConfig::default() };
    let mut receiver = CausalBuffer::new(actor(1), config).expect("in range");
    let mut refused = None;
    for sender in 10..30 {
        for counter in 2..6 {
            receiver.receive(claim(sender, &[(sender, counter)])).expect("room");
        }
        // Skipping the sender's first message makes the next four ready.
        if let Err(error) = receiver.advance(&vector(&[(sender, 1)]), &Retired::new()) {
            assert_eq!(error, Error::TooManyReady { limit: 4 });
            assert_eq!((receiver.waiting(), receiver.delivered().get(actor(sender))), (4, 0));
            refused = Some(sender);
            break;
        }
    }
    assert_eq!((refused, polled(&mut receiver).len()), (Some(11), 4));
    receiver.advance(&vector(&[(11, 1)]), &Retired::new()).expect("polled");
    assert_eq!(polled(&mut receiver).len(), 4);
}

#[test]
fn messages_covered_by_an_advance_leave_no_state() {
    let config = CausalConfig { waiting_max: 4, ..CausalConfig::default() };
    let mut receiver = CausalBuffer::new(actor(1), config).expect("in range");
    let mut largest = 0;
    for count in 1..=1_000 {
        // The message depends on one that a lower-numbered actor never sends.
        let message = claim(3, &[(2, 9), (3, count)]);
        assert_eq!(receiver.receive(message).expect("room"), Received::Waiting);
        receiver.advance(&vector(&[(3, count)]), &Retired::new()).expect("room");
        largest = largest.max(format!("{receiver:?}").len());
    }
    assert_eq!(receiver.waiting(), 0);
    assert!(largest < 2_000, "{largest} bytes of debug output for an empty buffer");
}

#[test]
fn an_advance_drops_ready_messages_that_it_covers() {
    let mut receiver = buffer(1);
    for message in broadcasts(3) {
        receiver.receive(message).expect("room");
    }
    // The transferred state contains the first two, which must not take effect twice.
    receiver.advance(&vector(&[(0, 2)]), &Retired::new()).expect("room");
    assert_eq!(receiver.delivered().get(actor(0)), 2);
    assert_eq!(polled(&mut receiver), [3]);
    assert_eq!(receiver.delivered().get(actor(0)), 3);
}

#[test]
fn a_crash_between_ready_and_polled_loses_no_message() {
    let mut receiver = buffer(1);
    let messages = broadcasts(3);
    for message in &messages {
        assert_eq!(receiver.receive(message.clone()).expect("room"), Received::Ready);
    }
    assert_eq!(receiver.poll().map(|message| message.payload), Some(1));
    // The application persists this, and then the process crashes.
    let durable = receiver.delivered().clone();
    assert_eq!(durable.get(actor(0)), 1);
    drop(receiver);
    let mut resumed = CausalBuffer::resume(actor(1), durable, CausalConfig::default()).expect("in range");
    for message in &messages {
        resumed.receive(message.clone()).expect("room");
    }
    assert_eq!(polled(&mut resumed), [2, 3]);
}

#[test]
fn a_broadcast_depends_only_on_polled_messages() {
    let mut node = buffer(1);
    for message in broadcasts(2) {
        node.receive(message).expect("room");
    }
    node.poll();
    let message = node.broadcast(7).expect("room");
    assert_eq!((message.clock().get(actor(0)), message.clock().get(actor(1))), (1, 1));
}

#[test]
fn waiting_messages_reserve_their_entries_in_the_vector() {
    let config = CausalConfig { actors_max: 3, ..CausalConfig::default() };
    let mut receiver = CausalBuffer::new(actor(9), config).expect("in range");
    // Two new actors wait for each other's first broadcast, and take two of the vector's three entries.
    receiver.receive(claim(1, &[(1, 2)])).expect("room");
    receiver.receive(claim(2, &[(2, 2)])).expect("room");
    let error = Error::TooManyActors { limit: 3 };
    assert_eq!(receiver.advance(&vector(&[(3, 1), (4, 1)]), &Retired::new()), Err(error));
    assert_eq!(receiver.retire(actor(3)), Ok(0));
    assert_eq!(receiver.retire(actor(4)), Err(error));
    let refused = receiver.broadcast(77).expect_err("no room");
    assert_eq!((refused.error, refused.message), (error, 77), "what was to be sent comes back");
    let refused = receiver.receive(claim(5, &[(5, 1)])).expect_err("no room").error;
    assert_eq!((refused, receiver.waiting()), (error, 2));
    // Neither message is lost.
    receiver.receive(claim(1, &[(1, 1)])).expect("known");
    receiver.receive(claim(2, &[(2, 1)])).expect("known");
    assert_eq!((polled(&mut receiver).len(), receiver.waiting()), (4, 0));
    let many = vector(&[(1, 1), (2, 1), (3, 1), (4, 1)]);
    assert_eq!(CausalBuffer::<()>::resume(actor(9), many, receiver_config()).err(), Some(error));
}

fn receiver_config() -> CausalConfig {
    CausalConfig { actors_max: 3, ..CausalConfig::default() }
}

#[test]
fn a_message_that_names_more_actors_than_the_group_may_have_is_refused() {
    let mut receiver = buffer(0);
    let names = |count: usize| -> Vec<_> { (1..=count).map(|number| (number, 2)).collect() };
    let refused = receiver.receive(claim(1, &names(1_025))).expect_err("too many").error;
    assert_eq!(refused, Error::TooManyActors { limit: 1_024 });
    assert_eq!(receiver.receive(claim(1, &names(1_024))).expect("at the limit"), Received::Waiting);
    // One message of the sender is missing, and two of the others.
    let missing = receiver.missing();
    assert_eq!(missing.len(), 1_024);
    assert_eq!(missing[0], Missing { actor: actor(1), first: 1, last: 1 });
    assert!(missing[1..].iter().all(|range| (range.first, range.last) == (1, 2)));
}

#[test]
fn the_list_of_missing_messages_is_bounded() {
    let config = CausalConfig { actors_max: VersionVector::ACTORS_MAX, ..CausalConfig::default() };
    let mut receiver = CausalBuffer::new(actor(0), config).expect("in range");
    for sender in 1..=3 {
        // Each names thirty thousand others.
        let others = (sender * 100_000..).take(30_000).map(|number| (number, 1));
        let counts: Vec<_> = others.chain([(sender, 1)]).collect();
        receiver.receive(claim(sender, &counts)).expect("room");
    }
    assert_eq!(receiver.missing().len(), CausalBuffer::<u64>::MISSING_MAX);
}
