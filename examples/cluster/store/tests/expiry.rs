use std::cmp::Ordering;

use super::*;

fn set_for(key: &str, millis: i64) -> Op {
    let (condition, previous) = (Condition::Always, Previous::Keep);
    let expiry = Expiry::Set(Deadline::After(millis));
    Op::Set { key: text(key), value: text("value"), condition, previous, expiry }
}

fn any_deadline() -> impl Strategy<Value = Deadline> {
    prop_oneof![(-2i64..20).prop_map(Deadline::After), (-2i64..200).prop_map(Deadline::At)]
}

fn any_query() -> impl Strategy<Value = Query> {
    let keys = || proptest::collection::vec(any_key(), 0..3);
    let unit = || prop_oneof![Just(Unit::Seconds), Just(Unit::Milliseconds)];
    prop_oneof![
        any_key().prop_map(Query::Value),
        any_key().prop_map(Query::Siblings),
        any_key().prop_map(Query::Length),
        keys().prop_map(Query::Values),
        keys().prop_map(Query::Present),
        (any_key(), unit()).prop_map(|(key, unit)| Query::TimeToLive(key, unit)),
        (any_key(), unit()).prop_map(|(key, unit)| Query::ExpireTime(key, unit)),
        Just(Query::Count),
        (any::<u64>(), 1usize..9, proptest::option::of(any_key()))
            .prop_map(|(cursor, count, pattern)| Query::Scan { cursor, count, pattern }),
    ]
}

fn any_timed_op() -> impl Strategy<Value = Op> {
    let expiry = prop_oneof![1 => Just(Expiry::Keep), 4 => any_deadline().prop_map(Expiry::Set)];
    let condition = prop_oneof![Just(Condition::Always), Just(Condition::Absent), Just(Condition::Present)];
    let order = prop_oneof![Just(None), Just(Some(Ordering::Less)), Just(Some(Ordering::Greater))];
    prop_oneof![
        2 => any_op(),
        4 => (any_op(), expiry).prop_map(|(op, expiry)| match op {
            Op::Set { key, value, condition, previous, .. } => Op::Set { key, value, condition, previous, expiry },
            op => op,
        }),
        2 => (any_key(), any_deadline(), condition, order)
            .prop_map(|(key, deadline, condition, order)| Op::Expire { key, deadline, condition, order }),
        1 => any_key().prop_map(Op::Persist),
    ]
}

/// A plain map that deletes each key as soon as it expires.
#[derive(Default)]
struct Model {
    values: Naive,
    deadlines: BTreeMap<Vec<u8>, i64>,
}

impl Model {
    fn forget_expired(&mut self, now: i64) {
        self.values.retain(|key, _| self.deadlines.get(key).is_none_or(|deadline| *deadline >= now));
        self.deadlines.retain(|key, _| self.values.contains_key(key));
    }

    fn execute(&mut self, op: &Op, now: i64) -> Answer {
        self.forget_expired(now);
        let at = |deadline: &Deadline| match *deadline {
            Deadline::After(millis) => now + millis,
            Deadline::At(at) => at,
        };
        match op {
            Op::Persist(key) => return Answer::Integer(self.deadlines.remove(&key[..]).is_some().into()),
            Op::Expire { key, deadline, condition, order } => {
                let (old, new) = (self.deadlines.get(&key[..]), at(deadline));
                let applies = self.values.contains_key(&key[..])
                    && condition.holds(old.is_some())
                    && order.is_none_or(|order| new.cmp(old.unwrap_or(&i64::MAX)) == order);
                if applies {
                    self.deadlines.insert(key.to_vec(), if new <= now { -1 } else { new });
                }
                return Answer::Integer(applies.into());
            }
            Op::Set { key, condition, expiry, .. } if condition.holds(self.values.contains_key(&key[..])) => {
                match expiry {
                    Expiry::Never => _ = self.deadlines.remove(&key[..]),
                    Expiry::Set(deadline) => _ = self.deadlines.insert(key.to_vec(), at(deadline)),
                    Expiry::Keep => {}
                }
            }
            Op::SetMany(pairs) => pairs.iter().for_each(|(key, _)| _ = self.deadlines.remove(&key[..])),
            _ => {}
        }
        naive(&mut self.values, op)
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn expiry_agrees_with_a_model_and_with_a_restored_replica(
        steps in proptest::collection::vec((any_timed_op(), 0u64..8), 1..60),
        restore_at in any::<proptest::sample::Index>(),
    ) {
        let (mut store, mut replica, mut model, mut now) = (Store::default(), Store::default(), Model::default(), 1);
        for (number, (op, pause)) in steps.iter().enumerate() {
            if number == restore_at.index(steps.len()) {
                replica.restore_from(&mut &store.snapshot()[..]).unwrap();
            }
            now += pause;
            let expected = model.execute(op, now as i64);
            prop_assert_eq!(store.execute_batch(Batch(vec![op.clone()]), now), [expected]);
            replica.execute_batch(Batch(vec![op.clone()]), now);
        }
        prop_assert_eq!(replica.snapshot(), store.snapshot());
        model.forget_expired(now as i64);
        let keys: BTreeSet<_> = store.scan(0, SCAN_COUNT_MAX).keys.iter().map(|key| key.to_vec()).collect();
        prop_assert!(keys.iter().eq(model.values.keys()));
        store.execute(Op::Sweep);
        prop_assert_eq!((store.len(), store.expiring()), (model.values.len(), model.deadlines.len()));
        prop_assert_eq!(store.bytes(), model.values.iter().map(|(key, value)| cost(key.len(), value.len())).sum::<u64>());
    }

    #[test]
    fn the_newer_operations_round_trip_and_corruption_is_a_typed_error(
        ops in proptest::collection::vec(prop_oneof![
            4 => any_timed_op(),
            4 => any_query().prop_map(Op::Read),
            1 => any::<u64>().prop_map(Op::Reserve),
            1 => Just(Op::Sweep),
        ], 1..8),
        (place, byte) in (any::<proptest::sample::Index>(), 0u8..16),
    ) {
        let batch = Batch(ops);
        let mut bytes = batch.encode().unwrap().to_vec();
        prop_assert_eq!(Batch::decode(bytes.clone().into()).unwrap(), batch);
        *place.get_mut(&mut bytes) = byte;
        if let Ok(damaged) = Batch::decode(bytes.clone().into()) {
            prop_assert_eq!(damaged.encode().unwrap(), bytes);
        }
    }
}

#[test]
fn the_newer_layouts_are_frozen() {
    let (deadline, order) = (Deadline::At(7), Some(Ordering::Greater));
    let expire = Op::Expire { key: text("e"), deadline, condition: Condition::Present, order };
    let ttl = Op::Read(Query::TimeToLive(text("t"), Unit::Milliseconds));
    let batch = Batch(vec![Op::Reserve(3), set_for("k", 5), expire, Op::Persist(text("p")), ttl, Op::Sweep]);
    let expected: &[&[u8]] = &[
        b"\x01\x0c\x03\0\0\0\0\0\0\0",
        b"\x08\0\x01\0\0\0k\x05\0\0\0value\0\x05\0\0\0\0\0\0\0",
        b"\x09\x01\0\0\0e\x01\x07\0\0\0\0\0\0\0\x02\x03",
        b"\x0a\x01\0\0\0p\x0b\x06\x01\x01\0\0\0t\x0d",
    ];
    assert_eq!(batch.encode().unwrap(), expected.concat());
    let mut store = Store::default();
    store.execute_batch(batch, 2);
    let expected: &[&[u8]] = &[
        b"quokv\0\0\x02\x01\0\0\0\0\0\0\0\x16\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0",
        b"\x01\0\0\0\x05\0\0\0\x07\0\0\0\0\0\0\0kvalue",
    ];
    let snapshot = store.snapshot();
    assert_eq!(snapshot, expected.concat());
    assert!((0..snapshot.len()).all(|len| store.restore(snapshot.slice(..len)).is_err()));
}

#[test]
fn only_the_stores_clock_expires_a_key() {
    let mut store = Store::default();
    store.execute_batch(Batch(vec![set_for("short", 10), set_for("long", 100)]), 1000);
    let (short, long) = (Query::Value(text("short")), Query::TimeToLive(text("long"), Unit::Milliseconds));
    assert!(!short.needs_fresh_time(&store, 1010));
    assert!(short.needs_fresh_time(&store, 1011) && !long.needs_fresh_time(&store, 1011));
    assert_eq!(long.find(&store, 1011), Found::Integer(89));
    store.execute_batch(Batch(Vec::new()), 1011);
    assert!(!short.needs_fresh_time(&store, 1011));
    assert_eq!(short.find(&store, 900), Found::Value(None), "also on a node whose clock is behind");
}

#[test]
fn expired_keys_are_freed_in_bounded_steps() {
    let mut store = Store::default();
    store.execute_batch(Batch((0..SWEEP_KEYS_MAX + 10).map(|n| set_for(&n.to_string(), 1)).collect()), 0);
    assert_eq!(store.execute_batch(Batch(vec![Op::Sweep]), 2), [Answer::Integer(SWEEP_KEYS_MAX as i64)]);
    store.execute_batch(Batch(vec![Op::Persist(text("absent")); 9]), 2);
    assert_eq!((store.len(), store.bytes(), store.has_expired_keys(u64::MAX)), (0, 0, false));
}

#[test]
fn a_transaction_that_may_not_fit_changes_nothing() {
    let mut store = Store::default();
    store.keyspace.bytes = STORE_BYTES_MAX - 150;
    let (first, second) = (set("a", "1"), set("b", "2"));
    let batch = Batch(vec![Op::Reserve(first.growth_max() + second.growth_max()), first, second]);
    assert_eq!(store.execute_batch(batch, 0), [Answer::Full]);
    assert!(store.is_empty());
}

#[test]
fn the_reads_of_a_transaction_are_bounded() {
    let mut store = Store::default();
    store.execute(set("key", &"x".repeat(1 << 19)));
    let answers = store.execute_batch(Batch(vec![Op::Read(Query::Value(text("key"))); 513]), 0);
    assert_eq!(answers.iter().position(|answer| *answer == Answer::ReadLimit), Some(512));
}

#[test]
fn a_view_is_a_snapshot_and_frees_old_values_as_it_is_written() {
    /// Records how many of the old shards are still in memory at each write.
    struct Sink(Vec<u8>, Vec<std::sync::Weak<Vec<Entry>>>, Vec<usize>);
    impl std::io::Write for Sink {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.2.push(self.1.iter().filter(|shard| shard.strong_count() > 0).count());
            self.0.write(bytes)
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }
    let mut store = Store::default();
    let fill = |store: &mut Store, byte: &str| {
        (0..100).for_each(|n| _ = store.execute(set(&n.to_string(), &byte.repeat(10_000))));
    };
    fill(&mut store, "a");
    let (expected, view) = (store.snapshot(), View::of(&store));
    let used = store.keyspace.shards().into_iter().filter(|shard| !shard.is_empty());
    let mut sink =
        Sink(Vec::new(), used.map(|shard| std::sync::Arc::downgrade(&shard)).collect(), Vec::new());
    fill(&mut store, "b");
    store.execute(Op::Delete(vec![text("7")]));
    view.write(&mut sink).unwrap();
    assert!(sink.0 == expected);
    assert!((30..70).contains(&sink.2[sink.2.len() / 2]), "{:?}", sink.2);
}

#[test]
fn an_overwrite_leaves_a_value_that_was_read_alone() {
    let mut store = filled(["key".to_owned()]);
    let read = store.value(&text("key"));
    store.execute(set("key", "other"));
    assert_eq!((read, store.value(&text("key"))), (Some(text("value")), Some(text("other"))));
}
