//! Failure detectors: the CPU cost of a heartbeat, of φ and of watching 10,000 peers, and the detection time
//! at equal false-positive rates.
//!
//! Detection times come from replayed traces and depend only on the seeds. Set `SEEDS` (0 skips them),
//! `FIRST_SEED` and `BEATS` (the trace length) in the environment to change them.

mod quality;

use std::cell::Cell;
use std::hint::black_box;
use std::rc::Rc;
use std::time::Duration;

use phi_accrual_failure_detector::{Builder, Clock, Detector as _, FailureDetector, UnsyncState};
use quorate_benches::{alternate, cpu_nanos, measure, median, medians, setting, versus};
use quorate_core::{BootId, Core, NodeId, Time};
use quorate_failure_detector::algorithm::{Beat, Detector, Method, Phi, PhiConfig};
use quorate_failure_detector::protocol::{Heartbeat, Input};
use quorate_failure_detector::{Aim, Config, Watcher};

/// A clock that stands where it was put, in milliseconds.
#[derive(Clone, Default)]
struct Manual(Rc<Cell<u64>>);

impl Clock for Manual {
    type Timestamp = u64;

    fn timestamp(&self) -> u64 {
        self.0.get()
    }

    fn elapsed(before: &u64, after: &u64) -> Duration {
        Duration::from_millis(after - before)
    }

    // Spares the peer the way over a duration.
    fn elapsed_ms(before: &u64, after: &u64) -> f64 {
        (after - before) as f64
    }
}

fn peer(clock: &Manual) -> FailureDetector<UnsyncState<Manual>> {
    let builder = Builder::<UnsyncState<_>>::new().max_sample_size(WINDOW).clock(clock.clone());
    builder.build().unwrap_or_else(|error| panic!("the peer takes its own defaults: {error}"))
}

/// Milliseconds between two beats.
fn gap(beat: u64) -> u64 {
    900 + (beat * 37) % 200
}

fn costs() {
    let clock = Manual::default();
    let theirs = peer(&clock);
    let mut ours = Phi::new(PhiConfig::default());
    let mut ours_at = 0;
    let mut our_beats = || {
        cpu_nanos(OPERATIONS, |beat| {
            ours_at += gap(beat);
            ours.heartbeat(black_box(Beat::new(Time::from_millis(ours_at), beat)));
        })
    };
    let mut their_beats = || {
        cpu_nanos(OPERATIONS, |beat| {
            clock.0.set(clock.0.get() + gap(beat));
            theirs.heartbeat();
        })
    };
    let [our_cost, their_cost] = medians(TURNS, [&mut our_beats, &mut their_beats]);
    versus("failure_detector/heartbeat", our_cost, their_cost, PEER, "ns_cpu/op");

    // From just after the last heartbeat to four intervals later.
    let last = clock.0.get();
    let mut our_phi = || {
        cpu_nanos(OPERATIONS, |step| {
            black_box(ours.suspicion(black_box(Time::from_millis(ours_at + step % 4_000))));
        })
    };
    let mut their_phi = || {
        cpu_nanos(OPERATIONS, |step| {
            clock.0.set(black_box(last + step % 4_000));
            black_box(theirs.phi());
        })
    };
    let [our_cost, their_cost] = medians(TURNS, [&mut our_phi, &mut their_phi]);
    versus("failure_detector/phi", our_cost, their_cost, PEER, "ns_cpu/op");

    let fixed = Config::for_detection_within(Duration::from_secs(5)).every(Duration::from_secs(1));
    // Waits for little more than an interval, as the default does after some hours on a good network: each
    // heartbeat comes just before its deadline.
    let tight = Config { aim: Aim::Level(Method::Chen, 0.1), ..Config::default() };
    for (name, config, arrivals) in [
        ("check/peers=10000", &fixed, Arrivals::InGroups),
        ("check/apart/peers=10000", &fixed, Arrivals::Apart),
        ("check/tight/peers=10000", &tight, Arrivals::InGroups),
        ("check/tight/apart/peers=10000", &tight, Arrivals::Apart),
    ] {
        let [costs] = alternate(TURNS, [&mut || checks(config, arrivals)]);
        let name = format!("failure_detector/{name}");
        measure(&name, median(costs.iter().map(|(check, _)| *check)), "ns_cpu/peer/s");
        measure(&format!("{name}/heartbeat"), median(costs.iter().map(|(_, beat)| *beat)), "ns_cpu/op");
    }
}

/// When heartbeats come.
#[derive(Clone, Copy)]
enum Arrivals {
    /// Twenty times a second, those of 500 peers at once.
    InGroups,
    /// Each peer's at a moment of its own.
    Apart,
}

/// Watches 10,000 peers for a while: CPU nanoseconds a peer and second for all that time itself brings,
/// sending included, and for one heartbeat. Timers go off to the millisecond, as those of the driver do.
fn checks(config: &Config, arrivals: Arrivals) -> (f64, f64) {
    let mut watcher = Watcher::new(NodeId::new(0), config.clone(), Time::ZERO)
        .unwrap_or_else(|error| panic!("the configuration is good: {error}"));
    for peer in 1..=PEERS {
        watcher.watch(Time::ZERO, NodeId::new(peer)).unwrap_or_else(|error| panic!("there is room: {error}"));
    }
    let parts = match arrivals {
        Arrivals::InGroups => 20,
        Arrivals::Apart => 1_000,
    };
    // A part may take no longer than it takes to look at the clock.
    let clock = (0..10_000).map(|_| cpu_nanos(1, |_| ())).sum::<f64>() / 10_000.0;
    let (mut checking, mut hearing) = (0.0, 0.0);
    for second in 0..WARM + SECONDS {
        let counts = if second < WARM { 0.0 } else { 1.0 };
        for part in 0..parts {
            let first = Time::from_millis(second * 1_000 + part * 1_000 / parts);
            checking += counts
                * cpu_nanos(1, |_| {
                    for ms in 0..1_000 / parts {
                        let now = first + Duration::from_millis(ms);
                        if watcher.deadline().is_some_and(|deadline| deadline <= now) {
                            watcher.handle(now, Input::Deadline);
                        }
                    }
                    while let Some(output) = watcher.poll() {
                        black_box(output);
                    }
                });
            let now = first + Duration::from_millis(1_000 / parts - 1);
            hearing += counts
                * cpu_nanos(1, |_| {
                    for (place, peer) in (1 + part..=PEERS).step_by(parts as usize).enumerate() {
                        let from = NodeId::new(peer);
                        let apart = match arrivals {
                            Arrivals::InGroups => 0,
                            Arrivals::Apart => place as u64 * 50_000,
                        };
                        watcher.handle(
                            now + Duration::from_nanos(apart),
                            Input::Heartbeat {
                                from,
                                boot: BootId::new(peer),
                                heartbeat: Heartbeat::new(second + 1),
                            },
                        );
                    }
                });
        }
    }
    let (both, clock) = ((PEERS * SECONDS) as f64, clock * (parts * SECONDS) as f64);
    ((checking - clock) / both, (hearing - clock) / both)
}

fn main() {
    costs();
    let first = setting("FIRST_SEED", 500);
    quality::run(first..first + setting("SEEDS", 9), setting("BEATS", 600_000));
}

const PEER: &str = "phi-accrual-failure-detector-0.1.0";
const WINDOW: usize = 1_000;
const OPERATIONS: u64 = 1_000_000;
const PEERS: u64 = 10_000;
/// Until the peers are known.
const WARM: u64 = 20;
const SECONDS: u64 = 20;
const TURNS: usize = 11;
