//! The trace tool: generators, text, calibration, curves, and our detector beside the others.

use std::time::Duration;

use quorate_core::{BootId, Time};
use quorate_failure_detector::algorithm::{Beat, Method};
use quorate_failure_detector::protocol::{Heartbeat, Place};
use quorate_failure_detector::trace::{Kind, Panel, Trace, TraceProblem, calibrate, svg};
use quorate_failure_detector::{Config, Estimate, Monitor};

#[test]
fn the_same_seed_generates_the_same_trace() {
    for kind in Kind::ALL {
        assert_eq!(kind.generate(5, 2_000), kind.generate(5, 2_000));
        assert_ne!(kind.generate(5, 2_000), kind.generate(6, 2_000));
    }
}

#[test]
fn a_trace_survives_being_written_and_read() {
    let trace = Kind::Wan.generate(3, 500);
    assert_eq!(Trace::from_text(&trace.to_text()), Ok(trace));
}

#[test]
fn a_trace_is_read_in_any_encoding_and_among_other_text() {
    let trace = Kind::Wan.generate(3, 20);
    let text = trace.to_text();
    let marked = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    for bytes in [
        text.replace('\n', "\r").into_bytes(),
        text.replace(' ', "\t").replace('\n', " # noted\n").into_bytes(),
        format!(
            "Peer 3, May\n{}stopped after 20 beats",
            text.replacen('\n', "\narrival seq\n", 1).replace(' ', ",")
        )
        .into_bytes(),
        [b"# 5 \xb5s\n", text.as_bytes()].concat(),
        marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        marked.chars().flat_map(|c| u32::from(c).to_le_bytes()).collect(),
        marked.chars().flat_map(|c| u32::from(c).to_be_bytes()).collect(),
        marked.into_bytes(),
    ] {
        assert_eq!(Trace::from_bytes(&bytes).as_ref(), Ok(&trace), "{}", String::from_utf8_lossy(&bytes));
    }
    let early = Trace::from_text("title\r5 1\rinterval 100000\r").expect_err("a heartbeat would be lost");
    assert_eq!((early.line, early.problem), (2, TraceProblem::Interval));
}

#[test]
fn a_trace_is_read_as_spreadsheets_and_scripts_write_it() {
    let plain = Trace::from_text("interval 100000000\n1700000 1\nskip 800000000\n9007199254740993 20\n");
    for text in [
        "\"interval\",\"100000000\"\n\"1700000\",\"1\"\n\"\",\"\"\n\"skip\",\"8e8\"\n\"9007199254740993\",\"20\"",
        "sep=;\nInterval;1E+08;\n1.7E+06;1.0;\nSKIP;8.00E+08;\n9.007199254740993e15;200e-1;",
        "\"interval 1e8\"\n\"1700000 1\"\n\"# 5 1\"\n'skip 800000000'\n\"9007199254740993 20\"",
        "\"Interval test, day 2\"\ninterval|1e8\n\"arrival (ns)\"|seq\n1700000|1|\"late, by 2 ms\"\nskip|8e8\n9007199254740993|20|ok",
    ] {
        assert_eq!(Trace::from_text(text), plain, "{text}");
    }
    assert_eq!(plain.map(|trace| trace.beats().len()), Ok(2));
    let early = Trace::from_text("\"1.7e6\",\"1\"\ninterval 100000").expect_err("a heartbeat would be lost");
    assert_eq!((early.line, early.problem), (1, TraceProblem::Interval));
}

proptest::proptest! {
    #[test]
    fn arbitrary_bytes_are_read_or_refused(rest: Vec<u8>) {
        let _ = (Trace::from_bytes(&rest), Trace::from_bytes(&[b"interval 1000\n", &rest[..]].concat()));
    }
}

#[test]
fn a_bad_trace_names_its_line_and_what_it_should_hold() {
    let problem = |text: &str| Trace::from_text(text).map_err(|error| (error.line, error.problem));
    let top = "# taken on a Tuesday\ninterval 100000\n\n";
    assert_eq!(problem(""), Err((1, TraceProblem::Interval)));
    assert_eq!(problem("beats 100000\n"), Err((1, TraceProblem::Interval)));
    assert_eq!(problem("\n# none\ninterval 0\n"), Err((3, TraceProblem::Interval)));
    assert_eq!(problem("interval 3600000000001\n"), Err((1, TraceProblem::Interval)));
    for (line, expected) in [
        ("five 2", TraceProblem::Time),
        ("-5 2", TraceProblem::Time),
        ("1.5 2", TraceProblem::Time),
        ("1e20 2", TraceProblem::Time),
        ("1e-2147483648 2", TraceProblem::Time),
        ("1.000 2", TraceProblem::Time),
        ("\"1,700\",2", TraceProblem::Time),
        ("1,700,000;2", TraceProblem::Number),
        ("1,7E+06;2", TraceProblem::Number),
        ("\"1,700\"", TraceProblem::Words),
        ("5", TraceProblem::Words),
        ("5 two", TraceProblem::Number),
        ("5 18446744073709551616", TraceProblem::Number),
        ("skip a-while", TraceProblem::Skip),
    ] {
        assert_eq!(problem(&format!("{top}5 1\n{line}\n")), Err((5, expected)), "{line}");
    }
    let error = Trace::from_text("interval 100000\n1 x\n").expect_err("a letter is no number");
    assert_eq!(error.to_string(), "line 2 of the trace should end with the heartbeat's sequence number");
    // The largest representable numbers cause no panic.
    let extreme = format!("{top}0 0\nskip {0}\n1 {0}\nskip {0}\n{0} {0}\n{0} 5\n", u64::MAX);
    let extreme = Trace::from_text(&extreme).expect("each line is one");
    for method in Method::ALL {
        assert!(extreme.replay(method, 2.0).accuracy <= 1.0, "{method}");
    }
}

#[test]
fn a_live_peer_is_recorded_as_its_monitor_saw_it() {
    let config =
        Config { aim: quorate_failure_detector::Aim::Level(Method::Fixed, 0.25), ..Config::default() }
            .every(Duration::from_millis(100));
    let mut monitor = Monitor::new(&config, Time::ZERO).expect("the configuration is good");
    assert_eq!(monitor.recording(), None);
    monitor.record(10_000);
    let (boot, ms) = (BootId::new(1), Time::from_millis);
    let run = 3 << 48;
    for beat in 1..=100 {
        monitor.heartbeat(ms(1_000 + beat * 100), boot, run | beat);
        monitor.heartbeat(ms(1_001 + beat * 100), boot, run | beat);
    }
    // This process pauses for a second, the peer for another, and messages replace five heartbeats.
    monitor.skip(ms(12_000), Duration::from_secs(1));
    monitor.heartbeat(ms(12_010), boot, run | 110);
    monitor.heartbeat(ms(13_100), boot, run | 121);
    for beat in 122..=126 {
        monitor.sign_of_life(ms(1_000 + beat * 100), Some(boot));
    }
    let mut heartbeat = Heartbeat::new(run | 127);
    heartbeat.place = Place::AfterSpared;
    monitor.hear(ms(13_700), boot, heartbeat);
    // The peer restarts after a minute of downtime.
    for beat in 1..=50 {
        monitor.heartbeat(ms(73_000 + beat * 100), BootId::new(2), beat);
    }
    let trace = monitor.stop_recording().expect("it was being recorded");
    assert_eq!((monitor.recording(), trace.beats().len()), (None, 153));
    assert_eq!(trace.beats().first(), Some(&Beat::new(ms(1_100), 1)));
    assert_eq!(trace.beats().last(), Some(&Beat::new(ms(18_700), 177)));
    assert_eq!(Trace::from_text(&trace.to_text()).as_ref(), Ok(&trace));
    let score = trace.replay(Method::Fixed, 0.25);
    assert_eq!(score.mistakes, monitor.quality().mistakes);
    assert_eq!((score.mistakes, score.mistake_duration), (1, monitor.quality().mistaken));
    assert!(matches!(score.rate(), Estimate::Measured(rate) if rate == score.mistakes_per_hour));
}

#[test]
fn a_recording_keeps_the_newest_heartbeats_and_a_short_one_can_be_scored() {
    let config = Config::for_false_positives_per_hour(1.0).every(Duration::from_millis(100));
    let mut monitor = Monitor::new(&config, Time::ZERO).expect("the configuration is good");
    monitor.record(0);
    assert_eq!(monitor.recording().map(|trace| trace.beats().len()), Some(0));
    monitor.record(10);
    for beat in 1..=25 {
        monitor.skip(Time::from_millis(beat * 100), Duration::from_millis(1));
        monitor.heartbeat(Time::from_millis(beat * 100), BootId::new(1), beat);
    }
    let trace = monitor.recording().expect("it is being recorded");
    assert_eq!(trace.beats().first().map(|beat| beat.seq), Some(16));
    assert_eq!((trace.beats().len(), Trace::from_text(&trace.to_text()).as_ref()), (10, Ok(&trace)));
    for trace in [Trace::new(Duration::from_secs(1)), trace.halves().0, trace.halves().1] {
        for method in Method::ALL {
            let score = trace.replay(method, 2.0);
            assert_eq!(score.rate().value().is_none(), trace.beats().len() < 2, "{method}");
            assert!(calibrate(method, &trace, 10.0) > 0.0, "{method}");
        }
    }
}

#[test]
fn a_fixed_timeout_scores_what_was_counted_by_hand() {
    let mut trace = Trace::new(Duration::from_secs(1));
    for (seq, second) in [0, 1, 2, 7, 8, 12].into_iter().enumerate() {
        trace.record(Beat::new(Time::from_millis(second * 1_000), seq as u64));
    }
    let score = trace.replay(Method::Fixed, 2.0);
    assert_eq!((score.mistakes, score.detection), (2, Duration::from_secs(2)));
    assert_eq!(score.mistake_duration, Duration::from_millis(2_500));
    assert!((score.mistakes_per_hour - 600.0).abs() < 1e-9);
    assert!((score.accuracy - 7.0 / 12.0).abs() < 1e-9);
}

#[test]
fn calibration_finds_the_lowest_threshold_that_meets_the_rate() {
    let trace = Kind::Gc.generate(11, 40_000);
    for method in [Method::Fixed, Method::Exponential, Method::TwoWindow] {
        let level = calibrate(method, &trace, 30.0);
        assert!(trace.replay(method, level).mistakes_per_hour <= 30.0, "{method}");
        assert!(trace.replay(method, level / 1.01).mistakes_per_hour > 30.0, "{method} at {level}");
    }
}

#[test]
fn a_recording_of_slow_heartbeats_is_calibrated_as_well() {
    let fast = Kind::Gc.generate(12, 20_000);
    // The same, a thousand and ten thousand times as slow.
    for slower in [1_000, 10_000] {
        let mut slow = Trace::new(fast.interval() * slower);
        for beat in fast.beats() {
            slow.record(Beat::new(Time::from_nanos(beat.at.as_nanos() * u64::from(slower)), beat.seq));
        }
        let per_hour = 30.0 / f64::from(slower);
        for method in [Method::Fixed, Method::Chen, Method::TwoWindow, Method::Exponential] {
            let level = calibrate(method, &slow, per_hour);
            let score = slow.replay(method, level);
            assert!(score.mistakes_per_hour <= per_hour, "{method} makes {score:?} at {level}");
            assert!(score.detection < slow.interval() * 20, "{method} makes {score:?} at {level}");
        }
    }
}

/// A shorter version of the benchmark's 600,000 heartbeats.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn adaptive_is_near_the_best_on_each_trace_and_best_overall() {
    let beats = std::env::var("QUORATE_BEATS").ok().and_then(|beats| beats.parse().ok()).unwrap_or(40_000);
    let mut overall = [0.0; Method::ALL.len()];
    for kind in Kind::ALL {
        let (first, second) = kind.generate(21, beats).halves();
        let ms = Method::ALL.map(|method| {
            let score = second.replay(method, calibrate(method, &first, 100.0));
            score.detection.as_secs_f64() * 1e3
        });
        let best = ms[1..].iter().copied().fold(f64::INFINITY, f64::min);
        assert!(ms[0] <= 1.15 * best, "{kind}: {:.1} ms, and the best of the others {best:.1} ms", ms[0]);
        overall.iter_mut().zip(ms).for_each(|(sum, ms)| *sum += libm::log(ms));
    }
    for (at, method) in Method::ALL.into_iter().enumerate().skip(1) {
        assert!(overall[0] < overall[at], "{method} is ahead overall: {overall:?}");
    }
}

/// Rare, long pauses are the worst case for learning and the best for a fixed timeout, which is even tuned in
/// hindsight.
#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn adaptive_from_a_cold_start_is_near_a_timeout_with_equal_false_positives() {
    for (kind, seed) in
        [Kind::Gc, Kind::Wan].into_iter().flat_map(|kind| (0..4).map(move |seed| (kind, seed)))
    {
        let trace = kind.generate(seed, 600_000);
        // φ for 10 false positives per hour at ten heartbeats per second.
        let ours = trace.replay(Method::Adaptive, 3_600_f64.log10());
        let timeout = calibrate(Method::Fixed, &trace, ours.mistakes_per_hour);
        assert!((8.0..12.0).contains(&ours.mistakes_per_hour), "{kind}, seed {seed}: {ours:?}");
        assert!(ours.detection.as_secs_f64() <= 1.15 * timeout, "{kind}, seed {seed}: {ours:?}, {timeout} s");
    }
}

#[test]
fn adaptive_is_near_its_false_positive_target() {
    for kind in Kind::ALL {
        let (_, second) = kind.generate(31, 60_000).halves();
        // φ for 100 false positives per hour at ten heartbeats per second.
        let score = second.replay(Method::Adaptive, 360_f64.log10());
        let rate = score.mistakes_per_hour;
        assert!((40.0..=160.0).contains(&rate), "{kind}: {rate:.0} mistakes an hour instead of 100");
    }
}

#[test]
fn adaptive_does_not_keep_a_long_timeout_after_one_pause() {
    for rate in [1.0, 10.0, 100.0] {
        let config = Config::for_false_positives_per_hour(rate).every(Duration::from_millis(100));
        let mut monitor = Monitor::new(&config, Time::ZERO).expect("the configuration is good");
        let trace = Kind::Shift.generate(100, 201_000);
        let (before, after) = trace.beats().split_at(200_000);
        before.iter().for_each(|beat| _ = monitor.heartbeat(beat.at, BootId::new(1), beat.seq));
        let usual = monitor.quality().detection.expect("beats came");
        let end = after[0].at + Duration::from_secs(2);
        for beat in after {
            let at = beat.at.max(end);
            monitor.heartbeat(at, BootId::new(1), beat.seq);
            let wait = monitor.deadline().since(at);
            assert!(wait < usual * 5, "{wait:?} after a pause, and {usual:?} before it, at {rate} an hour");
        }
    }
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn the_committed_curves_are_what_the_example_writes() {
    check_curves(5_000, "detector_curves_small.svg");
}

#[test]
#[cfg_attr(debug_assertions, ignore = "slow")]
fn the_committed_large_curves_are_what_the_example_writes() {
    check_curves(200_000, "detector_curves.svg");
}

fn check_curves(beats: u64, file: &str) {
    let panels: Vec<_> = Kind::ALL
        .into_iter()
        .map(|kind| Panel::new(kind.to_string(), &kind.generate(1, beats), 40))
        .collect();
    let path = format!("{}/docs/{file}", env!("CARGO_MANIFEST_DIR"));
    let committed = std::fs::read_to_string(path).expect("it is in the crate");
    assert!(svg(&panels) == committed, "{file}: run the example detector_curves and look at what changed");
}
