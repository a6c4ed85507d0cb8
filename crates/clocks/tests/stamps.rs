//! Timestamps as text, and their arithmetic.

use std::time::Duration;

use proptest::prelude::*;
use quorate_clocks::hybrid::{HybridStamp, UniqueStamp};
use quorate_clocks::lamport::LamportStamp;
use quorate_clocks::source::ManualSource;
use quorate_clocks::{Dot, Error, HybridClock, HybridConfig, NodeId, StoreId, Time};

fn stamp(millis: u64, counter: u16) -> HybridStamp {
    HybridStamp::new(millis, counter).expect("in range")
}

#[test]
fn rfc3339_output_matches_gnu_date() {
    for (millis, counter, text) in [
        (0, 0, "1970-01-01T00:00:00.000000000Z"),
        (951_782_400_000, 0x8000, "2000-02-29T00:00:00.000500000Z"),
        (1_735_689_599_999, 0xffff, "2024-12-31T23:59:59.999999985Z"),
        (4_107_542_400_000, 0, "2100-03-01T00:00:00.000000000Z"),
        (253_402_300_799_000, 0, "9999-12-31T23:59:59.000000000Z"),
        (HybridStamp::MILLIS_MAX, 0, "+10889-08-02T05:31:50.655000000Z"),
    ] {
        assert_eq!(stamp(millis, counter).to_rfc3339(), text);
        assert_eq!(text.parse(), Ok(stamp(millis, counter)));
    }
}

#[test]
fn rfc3339_input_may_have_any_offset_and_precision() {
    for (text, millis, counter) in [
        ("1985-04-12T23:20:50.52Z", 482_196_050_520, 0),
        ("1996-12-19T16:39:57-08:00", 851_042_397_000, 0),
        ("1990-12-31T15:59:60-08:00", 662_687_999_999, 0xffff),
        ("1970-01-01 05:30:01+05:30", 1_000, 0),
        ("1969-12-31t23:00:00.0015000000009-01:00", 1, 0x8000),
    ] {
        assert_eq!(HybridStamp::parse_rfc3339(text), Ok(stamp(millis, counter)), "{text}");
    }
}

#[test]
fn invalid_rfc3339_is_rejected_at_its_offset() {
    for (text, at) in [
        ("", 0),
        ("2023-13-01T00:00:00Z", 5),
        ("2100-02-29T00:00:00Z", 8),
        ("2023-01-01", 10),
        ("2023-01-01T24:00:00Z", 11),
        ("2023-01-01T00:00:00", 19),
        ("2023-01-01T00:00:00.Z", 20),
        ("2023-01-01T00:00:00Zé", 20),
        ("1969-12-31T23:59:59Z", 20),
        ("+99999-01-01T00:00:00Z", 22),
    ] {
        let result = HybridStamp::parse_rfc3339(text);
        assert!(matches!(result, Err(Error::Malformed { offset, .. }) if offset == at), "{text}: {result:?}");
    }
}

#[test]
fn arithmetic_keeps_the_counter_and_saturates() {
    let (start, step) = (stamp(5_000, 7), Duration::from_micros(1_500_900));
    assert_eq!((start + step, start - step), (stamp(6_500, 7), stamp(3_500, 7)));
    assert_eq!(stamp(6_500, 0) - start, Duration::from_millis(1_500));
    assert_eq!(start - stamp(6_500, 0), Duration::ZERO);
    for far in [Duration::from_millis(HybridStamp::MILLIS_MAX), Duration::MAX] {
        assert_eq!((start.checked_add(far), start.checked_sub(far)), (None, None));
        assert_eq!((start + far, start - far), (HybridStamp::MAX, HybridStamp::ZERO));
    }
    let mut moved = start;
    moved += step * 2;
    moved -= step;
    assert_eq!(moved, stamp(6_501, 7));
}

#[test]
fn the_drift_error_says_how_far_ahead_the_peer_is() {
    let clock = HybridClock::new(ManualSource::new(Time::from_millis(1_000)), HybridConfig::default());
    let message = clock.receive(stamp(61_000, 0)).unwrap_err().to_string();
    assert!(message.contains("ahead of the local wall clock by `drift_max` plus 59.5s"), "{message}");
    assert_eq!(clock.lead_of(stamp(61_000, 0)), Duration::from_secs(60));
}

#[test]
fn stamps_and_dots_are_padded_and_parsed() {
    let lamport = LamportStamp { time: 17, node: NodeId::new(3) };
    let dot = Dot::new(StoreId::new(0xa), 2).expect("in range");
    assert_eq!(format!("{lamport:>6}|{:-<22}", stamp(1, 2)), "  17@3|000000000000001.00002-");
    assert_eq!(format!("{dot:>35}"), format!(" {dot}"));
    assert_eq!("17@3".parse(), Ok(lamport));
    assert_eq!(dot.to_string().parse(), Ok(dot));
    for wrong in ["", "17", "17@", "@3", "a:0", "a:b"] {
        assert!(wrong.parse::<LamportStamp>().is_err() && wrong.parse::<Dot>().is_err(), "{wrong}");
        assert!(wrong.parse::<UniqueStamp>().is_err(), "{wrong}");
    }
}

#[test]
fn unique_stamps_differ_by_node_and_have_stable_forms() {
    let [one, two] = [1, 2].map(|node| UniqueStamp::new(stamp(1, 2), NodeId::new(node)));
    assert!(one < two);
    assert_eq!(one.to_bytes(), [0, 0, 0, 0, 0, 1, 0, 2, 0, 0, 0, 0, 0, 0, 0, 1]);
    assert_eq!(serde_json::to_string(&one).unwrap(), r#""000000000000001.00002@1""#);
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn forms_round_trip_and_sort(a: (u64, u64), b: (u64, u64)) {
        let [a, b] = [a, b].map(|(bits, node)| UniqueStamp::new(HybridStamp::from_u64(bits), NodeId::new(node)));
        prop_assert_eq!(a.to_string().parse(), Ok(a));
        prop_assert_eq!(format!("{a:#}").parse(), Ok(a));
        prop_assert_eq!(UniqueStamp::from_bytes(&a.to_bytes()), Ok(a));
        prop_assert_eq!(a.to_bytes().cmp(&b.to_bytes()), a.cmp(&b));
        let [a, b] = [a, b].map(|late| HybridStamp::from_u64(late.stamp().as_u64() / 2));
        prop_assert_eq!(a.to_rfc3339().cmp(&b.to_rfc3339()), a.cmp(&b));
    }

    #[test]
    fn damaged_rfc3339_does_not_panic(bits: u64, at in 0..30usize, other: char) {
        let mut text = HybridStamp::from_u64(bits).to_rfc3339();
        text.replace_range(at..=at, &other.to_string());
        let _ = HybridStamp::parse_rfc3339(&text);
    }
}
