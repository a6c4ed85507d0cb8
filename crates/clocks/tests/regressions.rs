//! Regression tests for bugs that other clock implementations have had.

use std::time::Duration;

use quorate_clocks::delivery::CausalConfig;
use quorate_clocks::hybrid::HybridStamp;
use quorate_clocks::source::ManualSource;
use quorate_clocks::vector::Retired;
use quorate_clocks::{
    CausalBuffer, Causality, DottedSet, Error, HybridClock, HybridConfig, IntervalTreeClock, VectorClock,
    VersionVector, WallSource,
};
use quorate_core::{StoreId, Time};

const HOUR: u64 = 3_600_000;
const START: u64 = 1_700_000_000_000;

fn at(millis: u64) -> ManualSource {
    ManualSource::new(Time::from_millis(millis))
}

fn stamp(millis: u64, counter: u16) -> HybridStamp {
    HybridStamp::new(millis, counter).expect("in range")
}

fn vector(counts: &[(u128, u64)]) -> VersionVector {
    VersionVector::from_counts(counts.iter().map(|(actor, count)| (StoreId::new(*actor), *count)))
        .expect("few")
}

/// hlc-gen: four million stamps after a step back, then none until the wall clock catches up.
#[test]
fn a_wall_clock_set_back_an_hour_does_not_run_out_of_stamps() {
    let source = at(START);
    let clock = HybridClock::new(&source, HybridConfig::default());
    let mut last = clock.now().expect("no bound");
    source.set(Time::from_millis(START - HOUR));
    for _ in 0..5_000_000 {
        let next = clock.now().expect("no bound");
        assert!(next > last);
        last = next;
    }
    // Millions of stamps have moved the time by less than a tenth of a second.
    assert!(last.millis() - START < 100);
}

/// hlc-gen: the default drift bound is none.
#[test]
fn ten_years_ahead_is_refused_by_default() {
    let clock = HybridClock::new(at(START), HybridConfig::default());
    let before = clock.now().expect("no bound");
    let refused = clock.receive(stamp(START + 10 * 365 * 24 * HOUR, 0));
    assert!(matches!(refused, Err(Error::Drift { .. })));
    assert_eq!(clock.last(), before);
}

/// hybrid-clocks: a received counter at its maximum wraps, and stamps come twice.
#[test]
fn a_received_counter_at_its_maximum_carries() {
    let clock = HybridClock::new(at(START), HybridConfig::default());
    let received = stamp(START + 1, u16::MAX);
    let given = clock.receive(received).expect("within the drift");
    assert_eq!(given, stamp(START + 2, 0));
    assert!(clock.now().is_ok_and(|next| next > given));
}

/// actual: an error at the 65,536th stamp of a millisecond.
#[test]
fn more_stamps_than_a_millisecond_holds_are_no_error() {
    let clock = HybridClock::new(at(START), HybridConfig::default());
    for _ in 0..=0x1_0000 {
        clock.now().expect("no bound");
    }
    assert_eq!(clock.last(), stamp(START + 1, 0));
}

/// crdts: `{} > {1:0}` and `{1:0} > {}`, by way of serde. vclock: `{a:0} > {}`, and a first increment to
/// zero.
#[test]
fn explicit_zeros_do_not_break_the_order() {
    let (empty, zero) = (VersionVector::new(), vector(&[(1, 0)]));
    assert_eq!((empty.compare(&zero), zero.compare(&empty)), (Causality::Equal, Causality::Equal));
    assert_eq!(empty, zero);
    let mut form = vector(&[(1, 1)]).to_bytes();
    *form.last_mut().expect("not empty") = 0;
    assert!(matches!(VersionVector::from_bytes(&form), Err(Error::Malformed { .. })));
    let mut first = VersionVector::new();
    assert_eq!(first.increment(StoreId::new(1)).map(|dot| dot.counter()), Ok(1));
    assert_eq!(first.compare(&empty), Causality::After);
}

/// CockroachDB 42570: a laptop wakes up, its wall clock jumps, and its peers are "too far ahead" or it is.
#[test]
fn a_clock_continues_after_a_suspend() {
    let (source, peer) = (at(START), at(START));
    let (clock, awake) = (
        HybridClock::new(&source, HybridConfig::default()),
        HybridClock::new(&peer, HybridConfig::default()),
    );
    let before = clock.now().expect("no bound");
    peer.set(Time::from_millis(START + 8 * HOUR));
    let message = awake.now().expect("no bound");
    // Still asleep, as far as its wall clock knows: refused, and nothing moves.
    assert!(matches!(clock.receive(message), Err(Error::Drift { .. })));
    assert_eq!(clock.last(), before);
    source.set(Time::from_millis(START + 8 * HOUR));
    assert!(clock.receive(message).is_ok_and(|given| given > message));
    // hlclock 22: sending is never refused, whatever the wall clock has done meanwhile.
    source.set(Time::from_millis(START - 8 * HOUR));
    assert!(clock.now().is_ok());
}

/// CockroachDB 74909 and 124065: a jump of the local wall clock stops the node, or is followed permanently.
/// YugabyteDB 10628: the jump is persisted and cannot be undone.
#[test]
fn a_local_wall_clock_jump_is_neither_followed_nor_persisted() {
    let source = at(START);
    let clock = HybridClock::durable(&source, HybridConfig::default(), None);
    clock.confirm(clock.propose_bound(Duration::from_secs(10)).expect("no leap"));
    let before = clock.now().expect("below the bound");
    source.set(Time::from_millis(START + 365 * 24 * HOUR));
    let Err(Error::BoundReached { wanted, bound }) = clock.now() else { panic!("it followed the jump") };
    assert!(wanted.millis() - bound.millis() > 300 * 24 * HOUR, "the caller can see how far it is");
    // No new bound is proposed during the jump.
    let refused = clock.propose_bound(Duration::from_secs(10));
    assert_eq!(refused, Err(Error::Leap { wall: wanted, bound }));
    source.set(Time::from_millis(START + 1));
    let after = clock.now().expect("the jump left no trace");
    assert!(after > before && after.millis() == START + 1);
}

/// calimero 2662: the counter of a received stamp is dropped, so the receive event is not after the send.
#[test]
fn a_receive_follows_its_send_within_one_millisecond() {
    let clock = HybridClock::new(at(START), HybridConfig::default());
    let received = stamp(START, 40);
    assert!(clock.receive(received).is_ok_and(|given| given > received && given.counter() == 41));
}

/// zenoh ros2dds 40: a robot without a battery-backed clock, nineteen days off, has every sample refused.
#[test]
fn the_drift_bound_can_be_turned_off_for_devices_that_wake_up_in_1970() {
    let clock = HybridClock::new(at(0), HybridConfig { drift_max: Duration::MAX, ..HybridConfig::default() });
    let received = stamp(START, 7);
    assert_eq!(clock.receive(received), Ok(stamp(START, 8)));
    assert_eq!(clock.now(), Ok(stamp(START, 9)));
}

/// hlclock 22: the drift check takes the absolute value, and refuses stamps from the past.
#[test]
fn stamps_from_the_past_are_accepted() {
    let clock = HybridClock::new(at(START), HybridConfig::default());
    assert_eq!(clock.receive(stamp(START - 1_000 * HOUR, 3)), Ok(stamp(START, 0)));
    assert_eq!(clock.receive(HybridStamp::ZERO), Ok(stamp(START, 1)));
}

/// uhlc and hybrid-clocks: a restart while the wall clock is behind repeats stamps.
#[test]
fn a_restart_repeats_no_stamp() {
    let source = at(START);
    let clock = HybridClock::durable(&source, HybridConfig::default(), None);
    let proposal = clock.propose_bound(Duration::from_secs(1)).expect("no leap");
    let persisted = proposal.stamp();
    clock.confirm(proposal);
    let before = clock.now().expect("below the bound");
    source.set(Time::from_millis(START - HOUR));
    let clock = HybridClock::durable(&source, HybridConfig::default(), Some(persisted));
    clock.confirm(clock.propose_bound(Duration::from_secs(1)).expect("no leap"));
    assert!(clock.now().is_ok_and(|given| given > before));
}

/// uhlc: a clock before 1970 panics, and the default clock without an operating system is always zero.
#[test]
fn a_clock_before_1970_reads_zero_and_the_source_is_always_named() {
    let clock = HybridClock::new(at(0), HybridConfig::default());
    assert_eq!(clock.now(), Ok(HybridStamp::from_u64(1)));
    assert!(
        HybridClock::new(WallSource::new(), HybridConfig::default())
            .now()
            .is_ok_and(|now| now.millis() > START)
    );
}

/// riak_core 613, riak_kv 26, 283 and 1864: pruning makes versions of the same data look different, for ever.
#[test]
fn dropping_retired_actors_makes_no_siblings() {
    let gone = StoreId::new(1);
    let (mut a, mut b) = (vector(&[(1, 5), (2, 1)]), vector(&[(1, 3)]));
    a.retire(gone).expect("known");
    let mut retired = Retired::new();
    // One copy has not seen the retirement, so nothing may be dropped yet.
    assert_eq!(retired.settle([&a, &b]), Ok(0));
    assert_eq!(retired.compact(&mut a), Ok(0));
    assert_eq!(b.compare(&a), Causality::Before);
    let stale = b.clone();
    b.merge(&a).expect("few");
    assert_eq!(retired.settle([&a, &b]), Ok(1));
    assert_eq!((retired.compact(&mut a), retired.compact(&mut b)), (Ok(1), Ok(1)));
    assert_eq!(a.compare(&b), Causality::Equal);
    // A copy from before, out of a backup, is refused instead of looking newer.
    assert_eq!(retired.admit(&stale), Err(Error::Retired { actor: gone }));
}

/// A node was offline between the retirement and its settlement, and has a lower count for the actor than the
/// others.
#[test]
fn a_vector_from_before_the_settlement_is_refused_though_it_knows_of_the_retirement() {
    let gone = StoreId::new(1);
    let mut early = vector(&[(1, 3), (2, 1)]);
    early.retire(gone).expect("known");
    let mut away = early.clone();
    away.increment(StoreId::new(3)).expect("room");
    let mut settled = vector(&[(1, 5), (2, 1)]);
    settled.merge(&early).expect("few");
    assert_eq!(away.compare(&settled), Causality::Concurrent);
    let mut retired = Retired::new();
    assert_eq!(retired.settle([&settled, &settled.clone()]), Ok(1));
    assert_eq!(retired.iter().collect::<Vec<_>>(), [(gone, Some(5))]);
    assert_eq!(retired.compact(&mut settled), Ok(1));
    // Without its entry, the vector would follow the settled one and overwrite the last two events.
    let refused = Error::Retired { actor: gone };
    assert_eq!((retired.admit(&away), retired.compact(&mut away)), (Err(refused), Err(refused)));
    assert_eq!(away.len(), 3);
    // Two lists must not disagree either.
    let mut other = Retired::new();
    assert_eq!(other.settle([&early]), Ok(1));
    assert_eq!((retired.merge(&other), retired.len()), (Err(refused), 1));
}

/// The nodes that were asked had no event of the actor, but an offline one has five.
#[test]
fn an_actor_that_was_settled_without_an_event_has_none() {
    let gone = StoreId::new(1);
    let (mut none, mut five) = (vector(&[(2, 1)]), vector(&[(1, 5), (2, 1)]));
    none.retire(gone).expect("room");
    five.retire(gone).expect("room");
    let list = |copy: &VersionVector| {
        let mut retired = Retired::new();
        assert_eq!(retired.settle([copy]), Ok(1));
        retired
    };
    let (of_none, of_five) = (list(&none), list(&five));
    let refused = Error::Retired { actor: gone };
    assert_eq!((of_none.admit(&none), of_none.admit(&five)), (Ok(()), Err(refused)));
    assert_eq!(of_none.clone().merge(&of_five), Err(refused));
    assert_eq!(of_five.clone().merge(&of_none), Err(refused));
}

#[test]
fn lists_of_sets_and_of_vectors_do_not_mix() {
    let (one, two) = (StoreId::new(1), StoreId::new(2));
    let mut set = DottedSet::<()>::new();
    set.retire(one).expect("room");
    let mut vector = vector(&[(2, 3)]);
    vector.retire(two).expect("known");
    let (mut of_sets, mut of_vectors) = (Retired::new(), Retired::new());
    assert_eq!((of_sets.settle_sets([&set]), of_vectors.settle([&vector])), (Ok(1), Ok(1)));
    assert_eq!(of_sets.iter().chain(of_vectors.iter()).collect::<Vec<_>>(), [(one, None), (two, Some(3))]);
    assert_eq!(of_sets.clone().merge(&of_vectors), Err(Error::Retired { actor: two }));
    assert_eq!(of_vectors.clone().merge(&of_sets), Err(Error::Retired { actor: one }));
    for list in [&of_sets, &of_vectors] {
        assert_eq!((list.clone().merge(list), list.clone().merge(&Retired::new())), (Ok(0), Ok(0)));
        assert_eq!(Retired::from_bytes(&list.to_bytes()).as_ref(), Ok(list));
    }
    // They do not mix through their encodings either.
    let mixed = [&[2][..], &of_sets.to_bytes()[1..], &of_vectors.to_bytes()[1..]].concat();
    assert!(matches!(Retired::from_bytes(&mixed), Err(Error::Malformed { .. })));
    // A count that equals a set's marker is never settled.
    let mut most = VersionVector::from_counts([(one, VersionVector::COUNT_MAX)]).expect("few");
    most.retire(one).expect("known");
    assert_eq!(Retired::new().settle([&most]), Ok(0));
}

/// One node has dropped an entry and writes again, while another has not dropped it yet.
#[test]
fn nothing_looks_concurrent_while_entries_are_dropped_if_the_list_went_first() {
    let (gone, writer) = (StoreId::new(1), StoreId::new(2));
    let mut old = vector(&[(1, 5), (2, 1)]);
    old.retire(gone).expect("known");
    let mut retired = Retired::new();
    retired.settle([&old, &old.clone()]).expect("few");
    let passed = |vector: &VersionVector| {
        let mut copy = vector.clone();
        retired.compact(&mut copy).expect("settled");
        copy
    };
    let mut new = old.clone();
    new.increment(writer).expect("room");
    // Step one: the writer has the list and sends all entries to a node without it.
    assert_eq!(old.compare(&new), Causality::Before);
    // Step two: a node with the list sees the order, whichever entries were dropped.
    for (mine, theirs) in [(&old, &passed(&new)), (&passed(&old), &new), (&old, &new)] {
        assert_eq!(passed(mine).compare(&passed(theirs)), Causality::Before);
    }
    // Without the list the order is lost, which is why there are two steps.
    assert_eq!(old.compare(&passed(&new)), Causality::Concurrent);
}

/// A set's actors can be retired and dropped too, and removed values do not return.
#[test]
fn dropping_retired_actors_of_a_set_brings_no_value_back() {
    let (gone, stays) = (StoreId::new(1), StoreId::new(2));
    let mut a = DottedSet::new();
    a.put(&VersionVector::new(), gone, "old").expect("room");
    assert_eq!(a.retire(gone), Err(Error::ActorInUse { actor: gone }));
    let backup = a.clone();
    let mut b = a.clone();
    let seen = a.context().clone();
    a.put(&seen, stays, "new").expect("room");
    assert_eq!(a.retire(gone), Ok(1));
    assert_eq!(a.put(&VersionVector::new(), gone, "late").err(), Some(Error::Retired { actor: gone }));
    let mut retired = Retired::new();
    // The other copy has not seen the retirement.
    assert_eq!(retired.settle_sets([&a, &b]), Ok(0));
    b.sync(&a).expect("room");
    assert_eq!((retired.settle_sets([&a, &b]), retired.contains(gone)), (Ok(1), true));
    assert_eq!((a.compact(&retired), b.compact(&retired)), (Ok(1), Ok(1)));
    assert_eq!((a.context().len(), a.compare(&b)), (1, Causality::Equal));
    // An outdated copy or client context is refused instead of looking new.
    let (mut copy, mut context) = (backup, seen);
    assert_eq!(copy.compact(&retired), Err(Error::Retired { actor: gone }));
    assert_eq!(retired.compact(&mut context), Err(Error::Retired { actor: gone }));
    assert_eq!(a.values().collect::<Vec<_>>(), [&"new"]);
}

/// A copy of the set was offline between the retirement and its settlement. Its values are checked by their
/// own dots.
#[test]
fn a_set_from_before_the_settlement_adds_only_new_values() {
    let (gone, stays, away) = (StoreId::new(1), StoreId::new(2), StoreId::new(3));
    let mut early = DottedSet::new();
    early.put(&VersionVector::new(), stays, "old").expect("room");
    let mut other = early.clone();
    assert_eq!(early.retire(gone), Ok(0));
    early.put(&VersionVector::new(), away, "new").expect("room");
    // The actor has replaced the old value elsewhere, and that was removed.
    let seen = other.context().clone();
    other.put(&seen, gone, "gone").expect("room");
    other.remove(&other.context().clone()).expect("room");
    assert_eq!(other.retire(gone), Ok(1));
    let mut retired = Retired::new();
    assert_eq!(retired.settle_sets([&other]), Ok(1));
    assert_eq!((other.compact(&retired), early.compact(&retired)), (Ok(1), Ok(1)));
    assert_eq!(early.compare(&other), Causality::Concurrent);
    other.sync(&early).expect("room");
    assert_eq!(other.values().collect::<Vec<_>>(), [&"new"]);
}

/// The clocks of two copies agree, but one still holds a value, which would return if the actor were dropped.
#[test]
fn an_actor_with_a_value_in_any_copy_is_not_settled() {
    let gone = StoreId::new(1);
    let mut holds = DottedSet::new();
    holds.put(&VersionVector::new(), gone, 7).expect("room");
    let mut marked = DottedSet::<i32>::new();
    marked.retire(gone).expect("room");
    holds.sync(&marked).expect("room");
    let mut removed = holds.clone();
    let seen = removed.context().clone();
    removed.remove(&seen).expect("room");
    assert_eq!(holds.context(), removed.context());
    assert_eq!((holds.compare(&removed), removed.compare(&holds)), (Causality::Before, Causality::After));
    let mut retired = Retired::new();
    assert_eq!(retired.settle_sets([&holds, &removed]), Ok(0));
    assert_eq!(retired.settle([holds.context(), removed.context()]), Ok(1));
    assert_eq!(holds.compact(&retired), Err(Error::ActorInUse { actor: gone }));
}

/// The same: an old copy brings a removed actor back.
#[test]
fn a_retired_actor_is_not_resurrected() {
    let gone = StoreId::new(1);
    let old = vector(&[(1, 3), (2, 2)]);
    let mut vector = old.clone();
    assert_eq!(vector.retire(gone), Ok(3));
    vector.merge(&old).expect("few");
    assert!(vector.is_retired(gone));
    assert_eq!(vector.increment(gone).err(), Some(Error::Retired { actor: gone }));
    let mut clock = VectorClock::resume(gone, old.clone());
    assert_eq!(clock.receive(&vector).err(), Some(Error::Retired { actor: gone }));
    // After its entry is dropped, the list keeps the actor out.
    let mut peer = VectorClock::resume(StoreId::new(2), old.clone());
    assert_eq!(peer.retire(gone), Ok(3));
    let mut retired = Retired::new();
    assert_eq!(retired.settle([peer.stamp(), &vector]), Ok(1));
    assert_eq!((peer.compact(&retired), peer.stamp().len()), (Ok(1), 1));
    assert_eq!(retired.admit(&old), Err(Error::Retired { actor: gone }));
    assert_eq!(clock.compact(&retired), Err(Error::Retired { actor: gone }));
    assert_eq!(clock.stamp(), &old);
}

/// riak_kv 127: after a handoff an actor's count starts again, and its new writes are taken for old ones.
#[test]
fn an_actor_that_lost_its_count_may_not_write() {
    let replica = StoreId::new(7);
    let mut set = DottedSet::new();
    for value in 0..5 {
        let seen = set.context().clone();
        set.put(&seen, replica, value).expect("room");
    }
    let seen = set.context().clone();
    let mut lost = DottedSet::new();
    let refused = lost.put(&seen, replica, 9);
    assert_eq!(refused.err(), Some(Error::ActorReused { actor: replica, known: 0, claimed: 5 }));
    assert!(lost.is_empty() && lost.context().is_empty());
    // A replica can run the same check before it merges its peers' state.
    assert_eq!(lost.context().vouch(replica, set.context()), refused.map(|_| ()));
    assert_eq!(set.context().vouch(replica, lost.context()), Ok(()));
}

/// Akka 23008: counts are kept in memory only and start again with the process.
#[test]
fn an_actor_restarted_without_its_state_gets_an_error() {
    let actor = StoreId::new(7);
    let mut before = VectorClock::new(actor);
    before.tick().expect("room");
    let mut peer = VectorClock::new(StoreId::new(8));
    peer.receive(before.stamp()).expect("room");
    let reused = Error::ActorReused { actor, known: 0, claimed: 1 };
    assert_eq!(VectorClock::new(actor).receive(peer.stamp()).err(), Some(reused));
    let mut buffer = CausalBuffer::<()>::new(actor, CausalConfig::default()).expect("in range");
    assert_eq!(buffer.advance(peer.stamp(), &Retired::new()).err(), Some(reused));
    // With its state it is the same actor, and adds none.
    let mut resumed = VectorClock::resume(actor, before.stamp().clone());
    resumed.receive(peer.stamp()).expect("it has made what the peer has seen");
    assert_eq!(resumed.stamp().len(), 2);
    // With a wiped disk it is another one.
    assert!(VectorClock::new(StoreId::new(9)).receive(peer.stamp()).is_ok());
}

/// The limit applies to distinct actors, not to the number of counts.
#[test]
fn the_size_limit_of_a_vector_counts_distinct_actors() {
    let actors = VersionVector::ACTORS_MAX as u128;
    let repeated = (0..4 * actors).map(|number| (StoreId::new(number % 100), 1));
    assert_eq!(VersionVector::from_counts(repeated).expect("few").len(), 100);
    let limit = VersionVector::ACTORS_MAX;
    let more = VersionVector::from_counts((0..=actors).map(|number| (StoreId::new(number), 1)));
    assert_eq!(more.err(), Some(Error::TooManyActors { limit }));
}

/// A single-leaf tree with this many events and no identity, which any peer can send.
fn leaf(events: u64) -> IntervalTreeClock {
    let log = events.ilog2() as usize;
    // No identity, a leaf, and a one followed by the number's Elias gamma code.
    let bits = format!("0001{}{events:b}", "0".repeat(log));
    let byte = |bits: &[u8]| {
        bits.iter().enumerate().fold(0, |byte, (place, bit)| byte | (bit - b'0') << (7 - place))
    };
    let bytes: Vec<u8> = bits.as_bytes().chunks(8).map(byte).collect();
    IntervalTreeClock::from_bytes(&bytes).expect("a tree")
}

/// itc: after a message with the largest count of all, the next event wraps around.
#[test]
fn no_message_uses_up_the_events_of_an_interval_tree_clock() {
    let (mut clock, most) = (IntervalTreeClock::seed(), (1 << 62) - 1);
    clock.event().expect("an owner");
    let (before, limit) = (clock.clone(), IntervalTreeClock::STEP_MAX + 1);
    assert_eq!(clock.merge(&leaf(most)), Err(Error::StepTooFar { received: most, limit }));
    assert_eq!(clock.merge(&leaf(limit + 1)), Err(Error::StepTooFar { received: limit + 1, limit }));
    assert_eq!(clock, before);
    assert_eq!((clock.merge(&leaf(limit)), clock.event()), (Ok(()), Ok(())));
    assert!(clock.descends(&leaf(limit)) && !leaf(limit).descends(&clock));
    // After any number of such messages, there is still room for an event.
    let mut nearly = leaf(most - IntervalTreeClock::STEP_MAX);
    assert_eq!(nearly.merge(&leaf(most)), Err(Error::StepTooFar { received: most, limit: most - 1 }));
    assert_eq!(nearly.merge(&leaf(most - 1)), Ok(()));
}

/// itc: `unreachable!` when the identities of two clocks overlap.
#[test]
fn overlapping_identities_are_an_error() {
    let mut seed = IntervalTreeClock::seed();
    assert_eq!(seed.clone().join(&mut seed.clone()), Err(Error::Overlap));
    let mut half = seed.fork().expect("room");
    let mut copy = half.clone();
    seed.join(&mut half).expect("no overlap");
    let before = seed.clone();
    assert_eq!(seed.join(&mut copy), Err(Error::Overlap));
    assert_eq!(seed, before);
    assert!(!copy.is_anonymous());
}

/// hybrid-clocks, crdts, vclock and itc: counters wrap.
#[test]
fn counters_do_not_wrap() {
    let actor = StoreId::new(1);
    let mut full = vector(&[(1, VersionVector::COUNT_MAX)]);
    let before = full.clone();
    assert_eq!(full.increment(actor).err(), Some(Error::Exhausted));
    assert_eq!(full, before);
    assert_eq!(
        VersionVector::from_counts([(actor, VersionVector::COUNT_MAX + 1)]).err(),
        Some(Error::Exhausted)
    );
    let mut set = DottedSet::new();
    set.remove(&full).expect("few");
    assert_eq!(set.put(&VersionVector::new(), actor, ()).err(), Some(Error::Exhausted));
}
