use std::time::Duration;

use quorate_partition::hot_spots::{Advice, Config, Detector};
use quorate_partition::{Error, Partition, PartitionMap, Scheme};

use crate::p;

const NO_SIZES: [(&str, u64); 0] = [];

struct Node {
    detector: Detector,
    second: u64,
}

impl Node {
    /// Hot is above 200 requests a second and cold at most 20, for 10 s and 300 s. The cooldown is 60 s.
    fn new() -> Self {
        let mut config = Config::default();
        (config.split_load, config.merge_load, config.split_bytes, config.merge_bytes) = (200, 20, 1000, 100);
        Self { detector: Detector::new(config).unwrap(), second: 0 }
    }

    /// Serves `rate` requests a second, and returns the advice with its time.
    fn serve(
        &mut self,
        partition: &Partition,
        seconds: u64,
        rate: u8,
        key: fn(u8) -> u8,
    ) -> Vec<(u64, Advice)> {
        let advice = (0..seconds).filter_map(|_| {
            (0..rate).for_each(|request| self.detector.record(partition, &[key(request)]));
            self.second += 1;
            Some((
                self.second,
                self.detector.evaluate(Duration::from_secs(self.second), partition, 0, NO_SIZES)?,
            ))
        });
        advice.collect()
    }
}

fn whole() -> Partition {
    PartitionMap::ranges([1]).unwrap().lookup(b"").clone()
}

#[test]
fn sustained_load_splits_near_its_median_and_the_halves_stay() {
    let (mut map, mut node) = (PartitionMap::ranges([1]).unwrap(), Node::new());
    let advice = node.serve(&whole(), 30, 250, |request| request);
    let [(11, Advice::SplitByLoad(at))] = &advice[..] else { panic!("{advice:?}") };
    assert!((100..150).contains(&at[0]), "{at:?}");
    assert_eq!(node.detector.load(p(1)), 250);
    map.split(p(1), at).unwrap();
    for half in map.iter() {
        assert_eq!(node.serve(half, 100, 250, |request| request), []);
    }
    node.detector.forget(p(1));
    assert_eq!(node.detector.load(p(1)), 0);
}

#[test]
fn bursts_and_lulls_give_no_advice() {
    let mut node = Node::new();
    for _ in 0..5 {
        assert_eq!(node.serve(&whole(), 9, 250, |request| request), []);
        assert_eq!(node.serve(&whole(), 9, 0, |request| request), []);
    }
    assert_eq!(node.serve(&whole(), 291, 0, |request| request), [(381, Advice::Cold)]);
    assert_eq!(node.detector.evaluate(Duration::from_secs(381), &whole(), 101, NO_SIZES), None);
}

#[test]
fn a_pause_of_a_minute_is_cold_only_if_merge_after_says_so() {
    for (merge_after, expected) in [(None, None), (Some(Duration::from_secs(60)), Some(Advice::Cold))] {
        let mut config = Config::default();
        config.merge_after = merge_after;
        let mut detector = Detector::new(config).unwrap();
        for second in 0..60 {
            assert_eq!(detector.evaluate(Duration::from_secs(second), &whole(), 0, NO_SIZES), None);
        }
        assert_eq!(detector.evaluate(Duration::from_secs(60), &whole(), 0, NO_SIZES), expected);
    }
}

#[test]
fn bursts_that_are_hot_on_average_split_but_a_single_one_does_not() {
    let (mut node, mut advice) = (Node::new(), Vec::new());
    for rate in [250, 250, 250, 150].repeat(4) {
        advice.extend(node.serve(&whole(), 1, rate, |request| request));
    }
    assert!(matches!(advice[..], [(11, Advice::SplitByLoad(_))]), "{advice:?}");

    let mut node = Node::new();
    node.serve(&whole(), 1, 0, |request| request);
    (0..100_000_u32).for_each(|request| node.detector.record(&whole(), &request.to_le_bytes()));
    assert_eq!(node.serve(&whole(), 60, 100, |request| request), []);
}

#[test]
fn hot_key_is_unsplittable_and_reported_once_per_cooldown() {
    let mut node = Node::new();
    let advice = node.serve(&whole(), 80, 250, |request| if request % 10 == 0 { request } else { 7 });
    assert_eq!(advice, [11, 71].map(|second| (second, Advice::Unsplittable(vec![7]))));
    // The next report is about recent requests only.
    node.serve(&whole(), 35, 250, |_| 7);
    assert_eq!(node.serve(&whole(), 20, 250, |_| 9), [(131, Advice::Unsplittable(vec![9]))]);
}

#[test]
fn two_hot_keys_are_separated() {
    let advice = Node::new().serve(&whole(), 20, 250, |request| request % 2);
    assert_eq!(advice, [(11, Advice::SplitByLoad(vec![1]))]);
}

#[test]
fn size_split_halves_the_bytes_and_leaves_no_side_empty() {
    let advise = |bytes, sizes: &[(&str, u64)]| {
        Node::new().detector.evaluate(Duration::ZERO, &whole(), bytes, sizes.iter().copied())
    };
    let split = |at: &str| Some(Advice::SplitBySize(at.into()));
    assert_eq!(advise(1001, &[("d", 500), ("a", 100), ("c", 300), ("b", 101)]), split("d"));
    assert_eq!(advise(1001, &[("", 1000), ("b", 1)]), split("b"));
    assert_eq!(advise(1001, &[("a", 1001)]), Some(Advice::Unsplittable("a".into())));
    assert_eq!(advise(1001, &[]), None);
    assert_eq!(advise(1000, &[("a", 500), ("b", 500)]), None);
}

#[test]
fn hash_partition_splits_at_a_slot_unless_it_has_only_one() {
    for slots in [1, 64] {
        let mut map = PartitionMap::new(Scheme::HashSlots(slots), [("", [1])]).unwrap();
        match &Node::new().serve(map.lookup(b""), 11, 250, |request| request)[..] {
            [(_, Advice::SplitByLoad(at))] if slots == 64 => drop(map.split(p(1), at).unwrap()),
            [(_, Advice::Unsplittable(_))] if slots == 1 => {}
            other => panic!("{other:?}"),
        }
    }
}

#[test]
fn thresholds_that_would_oscillate_are_refused() {
    let mut config = Config::default();
    config.merge_load = config.split_load / 2;
    assert!(
        matches!(Detector::new(config), Err(Error::Config(ref invalid)) if invalid.field() == "merge_load")
    );
    let mut config = Config::default();
    config.merge_bytes = u64::MAX;
    assert!(
        matches!(Detector::new(config), Err(Error::Config(ref invalid)) if invalid.field() == "merge_bytes")
    );
}

/// Follows the advice for three minutes at 3,000 requests a second, and returns it.
fn advice_for(mut key: impl FnMut(u32) -> u32) -> Vec<Advice> {
    let (mut map, mut detector) =
        (PartitionMap::ranges([1]).unwrap(), Detector::new(Config::default()).unwrap());
    let mut given = Vec::new();
    for second in 0..180 {
        for key in (0..3000).map(|request| key(second * 3000 + request).to_be_bytes()) {
            detector.record(map.lookup(&key), &key);
        }
        for partition in map.clone().iter() {
            let advice = detector.evaluate(
                Duration::from_secs(second.into()),
                partition,
                u64::from(u32::MAX >> 4),
                NO_SIZES,
            );
            if let Some(Advice::SplitByLoad(at)) = &advice {
                map.split(partition.id(), at).unwrap();
            }
            given.extend(advice);
        }
    }
    given
}

#[test]
fn load_that_moves_through_the_keys_is_unsplittable() {
    let mut rng = quorate_core::Rng::from_seed(1);
    let mostly_ascending =
        |request| if request % 10 == 0 { rng.range(0..1 << 31) as u32 } else { (1 << 31) + request };
    for advice in
        [advice_for(|request| request), advice_for(|request| !request), advice_for(mostly_ascending)]
    {
        assert!(
            !advice.is_empty() && advice.iter().all(|it| matches!(it, Advice::Unsplittable(_))),
            "{advice:?}"
        );
    }
    assert!(matches!(advice_for(|_| rng.next_u64() as u32)[..], [Advice::SplitByLoad(_)]));
}
